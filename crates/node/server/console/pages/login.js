// Token login. Logging in or out reloads the page, so nothing that one user has read stays in memory for the next.

import { token } from "../app/api.js";
import { h } from "../app/dom.js";
import { capitalize } from "../app/format.js";
import { prose } from "../parts/prose.js";
import { notice } from "../parts/widgets.js";

export function logOut() {
  token.clear();
  location.reload();
}

/** @param {Event & {target: HTMLFormElement}} event */
function logIn(event) {
  event.preventDefault();
  token.set(String(new FormData(event.target).get("token")).trim());
  location.reload();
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
      (token.get() || refusal.status === 403) && notice("bad", capitalize(refusal.message)),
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
