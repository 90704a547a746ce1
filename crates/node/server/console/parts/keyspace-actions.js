// The buttons and dialogs that change keyspaces.

import { ApiError, get, idempotencyKey, post } from "../app/api.js";
import { keyspaces, session } from "../app/data.js";
import { h } from "../app/dom.js";
import { readable, typedKey } from "../app/keys.js";
import { attempt, closeDialog, dialogFooter, openDialog } from "./dialog.js";
import { field, limitFields, readForm, readLimits } from "./widgets.js";

/**
 * @typedef {object} Change
 * @property {string} title
 * @property {string} effect
 * @property {string} path
 * @property {Child} [fields]
 * @property {(entered: Entered) => object} [body]
 * @property {(entered: Entered) => Promise<void>} [check] Throws if the change would have no effect.
 * @property {boolean} [isDestructive]
 */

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
      served && served.state !== "importing" && attachButton(keyspace.name, served.protocol, isAttached),
      (state === "alias" || (isComplete && !isAttached && legacy !== "forward")) && dropButton(keyspace),
    ],
  ];
}

/** @param {Keyspace} keyspace */
function adoptButton({ name, state }) {
  const [verb, placeholder] = state === "alias" ? ["Adopt", "default"] : ["Adjust", "unchanged"];
  return changeButton(verb, {
    title: `${verb} ${name}`,
    effect: "The keys move into the keyspace while clients use them. An adoption cannot be cancelled.",
    path: `/v1/keyspaces/${name}/adopt`,
    fields: limitFields("Maximum pause (ms)", placeholder),
    body: readLimits,
  });
}

/** @param {Keyspace} keyspace */
function legacyButton({ name, prefix, legacy }) {
  const [verb, outcome] = legacy === "forward" ? ["Refuse", "fail"] : ["Forward", "reach the keyspace"];
  return changeButton(`${verb} prefix`, {
    title: `${verb} the prefix of ${name}`,
    effect: `Requests for ${readable(prefix ?? "")} in default will ${outcome}. The next backup of default must be a full one.`,
    path: `/v1/keyspaces/${name}/legacy`,
    body: () => ({ legacy: verb.toLowerCase() }),
    isDestructive: legacy === "forward",
  });
}

/** @param {string} name @param {string} protocol @param {boolean} isAttached */
function attachButton(name, protocol, isAttached) {
  const verb = isAttached ? "Detach" : "Attach";
  return changeButton(verb, {
    title: `${verb} ${name}`,
    effect: isAttached
      ? `All requests of ${protocol} clients will fail. Native clients may then write the keyspace or drop it.`
      : `The keyspace will serve ${protocol} clients, and refuse native writes.`,
    path: `/v1/keyspaces/${name}/${verb.toLowerCase()}`,
    isDestructive: isAttached,
  });
}

/** @param {Keyspace} keyspace */
function dropButton({ name, state }) {
  return changeButton("Drop", {
    title: `Drop ${name}`,
    effect:
      state === "alias"
        ? "This deletes the name and its grants. The keys stay in default."
        : "This deletes all of its keys, their history and its grants. Only a backup can bring them back.",
    path: `/v1/keyspaces/${name}/drop`,
    fields: field("Type the name to confirm", { required: true, pattern: name }),
    isDestructive: true,
  });
}

/** @param {string} label @param {Change} change */
function changeButton(label, { title, effect, path, fields, body, check, isDestructive }) {
  const onclick = () => {
    const action = { busy: false, key: idempotencyKey(), isChecked: false };
    const onsubmit = (/** @type {Event & {target: HTMLFormElement}} */ event) => {
      event.preventDefault();
      attempt(action, async () => {
        const entered = readForm(event.target);
        // After a lost response, the check would find the effect of the first attempt.
        if (!action.isChecked) await check?.(entered);
        action.isChecked = true;
        await post(path, body?.(entered), action.key);
        closeDialog();
        keyspaces.expire();
      });
    };
    // An edited form is another request.
    const oninput = () => Object.assign(action, { key: idempotencyKey(), isChecked: false });
    const confirm = h("button.primary", { class: isDestructive && "bad" }, title);
    const content = [h("p.muted", {}, effect), fields && h("div.fields", {}, fields)];
    openDialog(title, () => h("form", { onsubmit, oninput }, content, dialogFooter(action, confirm)), action);
  };
  return session.value?.may_operate && h("button", { onclick }, `${label}…`);
}
