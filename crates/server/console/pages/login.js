// Token login. Logging in or out reloads the page, so nothing that one user has read stays in memory for the next.
// If a token ends while a dialog is open and the same user logs in again, the page stays, and the dialog returns.

import { asApiError, sessionOf, token } from "../app/api.js";
import { session } from "../app/data.js";
import { h, set } from "../app/dom.js";
import { capitalize } from "../app/format.js";
import { discardDialog, hasDialog } from "../parts/dialog.js";
import { prose } from "../parts/prose.js";
import { notice } from "../parts/widgets.js";

/** The last login that failed without a reload. @type {{error?: import("../app/api.js").ApiError}} */
const failed = {};

export function logOut() {
  token.clear();
  location.reload();
}

/** @param {Event & {target: HTMLFormElement}} event */
async function logIn(event) {
  event.preventDefault();
  const entered = String(new FormData(event.target).get("token")).trim();
  try {
    const resumes = hasDialog() && isSameUser(await sessionOf(entered));
    token.set(entered);
    set(failed, { error: undefined });
    if (resumes) return session.expire();
  } catch (error) {
    return set(failed, { error: asApiError(error) });
  }
  discardDialog();
  location.reload();
}

/** @param {Session} next */
function isSameUser({ user, cluster_id }) {
  return user === session.value?.user && cluster_id === session.value.cluster_id;
}

/** @param {import("../app/api.js").ApiError} refusal */
export function loginPage(refusal) {
  const input = {
    name: "token",
    type: "password",
    pattern: " *[!-~]+ *",
    required: true,
    autofocus: true,
    autocomplete: "off",
  };
  return h(
    "main.login",
    {},
    h(
      "form.card",
      { onsubmit: logIn },
      h("h1.brand", {}, h("img", { src: "/console/app/icon.svg", alt: "" }), "Log in to Drover"),
      (token.get() || refusal.status === 403) && notice("bad", capitalize((failed.error ?? refusal).message)),
      hasDialog() &&
        notice("info", `Log in as ${session.value?.user} to return to your dialog, with what you have typed.`),
      h("label", {}, "Token", h("input", input)),
      h("button.primary", {}, "Log in"),
      h(
        "p.muted",
        {},
        prose("An administrator creates a token with `drover token create USER`. It is kept until you close this tab."),
      ),
    ),
  );
}
