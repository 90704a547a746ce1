// The buttons and dialogs that change keyspaces. A dialog describes the keyspace as it was when it opened, so a destructive
// or final request names that keyspace's id and state, and the cluster refuses it if either has changed.

import { ApiError, get, idempotencyKey, post } from "../app/api.js";
import { keyspaces, session } from "../app/data.js";
import { h, set } from "../app/dom.js";
import { readable, typedKey } from "../app/keys.js";
import { attempt, closeDialog, dialogFooter, openDialog } from "./dialog.js";
import { field, limitFields, notice, readForm, readLimits } from "./widgets.js";

/**
 * @typedef {object} Change
 * @property {string} title
 * @property {string} effect
 * @property {string} path
 * @property {Keyspace} [expects] The request applies only to this keyspace, in this state.
 * @property {(entered: Partial<Entered>) => string | false} [warning] Nothing is entered until the first edit.
 * @property {Child} [fields]
 * @property {(entered: Entered) => object} [body]
 * @property {(entered: Entered) => Promise<void>} [check] Throws if the change would have no effect.
 * @property {boolean} [isDestructive]
 */

const ADOPTION = "The keys move into the keyspace while clients use them.";
const ADOPTION_IS_FINAL = "An adoption cannot be cancelled or undone.";

/** @param {boolean} adopts The policy. */
export function createButton(adopts) {
  const options = [
    h("option", { value: "" }, "Leave them, as an alias"),
    h("option", { value: "yes", selected: adopts }, "Adopt them now"),
  ];
  return changeButton("Create", {
    title: "Create keyspace",
    effect: "The keyspace starts empty, or with the keys that have a prefix in default.",
    path: "/v1/keyspaces",
    fields: [
      field("Name", { name: "name", required: true }),
      field("From prefix", { name: "prefix", class: "mono", placeholder: "none" }),
      h("label.whole", {}, "Keys of the prefix", h("select", { name: "adopt" }, options)),
    ],
    body: ({ name, prefix, adopt }) => (prefix ? { name, prefix: typedKey(prefix), adopt: Boolean(adopt) } : { name }),
    warning: ({ adopt }) => Boolean(adopt ?? adopts) && `${ADOPTION} ${ADOPTION_IS_FINAL}`,
    check: checkIsNew,
  });
}

/** The API answers the creation of an existing keyspace with that keyspace. @param {Entered} entered */
async function checkIsNew({ name }) {
  /** @type {Keyspaces} */
  const all = await get("/v1/keyspaces");
  if (all.keyspaces.some((one) => one.name === name && one.state !== "dropping")) {
    throw new ApiError(`keyspace ${name} already exists; nothing was changed`, 409, false);
  }
}

/** @param {boolean} adopts The policy. */
export function policyButton(adopts) {
  return changeButton("Change policy", {
    title: adopts ? "Create aliases by default" : "Adopt prefixes by default",
    effect: "The policy applies to keyspaces that are created from a prefix. Existing ones stay as they are.",
    path: "/v1/keyspace-policy",
    warning: () => !adopts && ADOPTION_IS_FINAL,
    body: () => ({ adopt: !adopts }),
  });
}

/** The changes that a keyspace's state and the user's role allow. @param {Keyspace} keyspace */
export function keyspaceButtons(keyspace) {
  const { keyspace_id, state, legacy, served } = keyspace;
  if (keyspace_id === 0 || state === "dropping") return null;
  const isComplete = state === "complete";
  const isAttached = served?.state === "attached" || served?.state === "attaching";
  return [
    !isComplete && adoptButton(keyspace),
    session.value?.may_administer && [
      isComplete && legacy && legacyButton(keyspace),
      served && served.state !== "importing" && attachButton(keyspace, served.protocol, isAttached),
      (state === "alias" || (isComplete && !isAttached && legacy !== "forward")) && dropButton(keyspace),
    ],
  ];
}

/** @param {Keyspace} keyspace */
function adoptButton(keyspace) {
  const { name, state } = keyspace;
  const [verb, placeholder] = state === "alias" ? ["Adopt", "default"] : ["Adjust", "unchanged"];
  return changeButton(verb, {
    title: `${verb} ${name}`,
    effect: ADOPTION,
    warning: () => ADOPTION_IS_FINAL,
    // The limits of a running adoption suit all of its states.
    expects: state === "alias" ? keyspace : undefined,
    path: `/v1/keyspaces/${name}/adopt`,
    fields: limitFields("Maximum pause (ms)", placeholder),
    body: readLimits,
  });
}

/** @param {Keyspace} keyspace */
function legacyButton(keyspace) {
  const { name, prefix, legacy } = keyspace;
  const [verb, outcome] = legacy === "forward" ? ["Refuse", "fail"] : ["Forward", "reach the keyspace"];
  return changeButton(`${verb} prefix`, {
    title: `${verb} the prefix of ${name}`,
    effect: `Requests for ${readable(prefix ?? "")} in default will ${outcome}. The next backup of default must be a full one.`,
    path: `/v1/keyspaces/${name}/legacy`,
    expects: keyspace,
    body: () => ({ legacy: verb.toLowerCase() }),
    isDestructive: legacy === "forward",
  });
}

/** @param {Keyspace} keyspace @param {string} protocol @param {boolean} isAttached */
function attachButton(keyspace, protocol, isAttached) {
  const { name } = keyspace;
  const verb = isAttached ? "Detach" : "Attach";
  return changeButton(verb, {
    title: `${verb} ${name}`,
    effect: isAttached
      ? `All requests of ${protocol} clients will fail. Native clients may then write the keyspace or drop it.`
      : `The keyspace will serve ${protocol} clients, and refuse native writes.`,
    path: `/v1/keyspaces/${name}/${verb.toLowerCase()}`,
    expects: isAttached ? keyspace : undefined,
    isDestructive: isAttached,
  });
}

/** @param {Keyspace} keyspace */
function dropButton(keyspace) {
  const { name, state } = keyspace;
  return changeButton("Drop", {
    title: `Drop ${name}`,
    effect:
      state === "alias"
        ? "This deletes the name and its grants. The keys stay in default."
        : "This deletes all of its keys, their history and its grants. Only a backup can bring them back.",
    path: `/v1/keyspaces/${name}/drop`,
    expects: keyspace,
    fields: field("Type the name to confirm", { required: true, pattern: name }),
    isDestructive: true,
  });
}

/** @param {string} label @param {Change} change */
function changeButton(label, { title, effect, path, expects, warning, fields, body, check, isDestructive }) {
  const condition = expects ? `?expect_id=${expects.keyspace_id}&expect_state=${expects.state}` : "";
  const onclick = () => {
    const action = { busy: false, key: idempotencyKey(), isChecked: false, entered: {} };
    const onsubmit = (/** @type {Event & {target: HTMLFormElement}} */ event) => {
      event.preventDefault();
      attempt(action, async () => {
        const entered = readForm(event.target);
        // After a lost response, the check would find the effect of the first attempt.
        if (!action.isChecked) await check?.(entered);
        action.isChecked = true;
        await post(path + condition, body?.(entered), action.key);
        closeDialog();
        keyspaces.expire();
      });
    };
    // An edited form is another request.
    const oninput = (/** @type {{currentTarget: HTMLFormElement}} */ { currentTarget }) =>
      set(action, { key: idempotencyKey(), isChecked: false, entered: readForm(currentTarget) });
    const confirm = h("button.primary", { class: isDestructive && "bad" }, title);
    const content = [h("p.muted", {}, effect), fields && h("div.fields", {}, fields)];
    const draw = () => {
      const caution = warning?.(action.entered);
      return h(
        "form",
        { onsubmit, oninput },
        content,
        caution && notice("warn", caution),
        dialogFooter(action, confirm),
      );
    };
    openDialog(title, draw, action);
  };
  return session.value?.may_operate && h("button", { onclick }, `${label}…`);
}
