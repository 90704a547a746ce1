// The modal dialog. The browser confines the focus to it, closes it on Escape, and restores the focus afterwards.

import { asApiError } from "../app/api.js";
import { h, patch, set } from "../app/dom.js";
import { capitalize } from "../app/format.js";
import { notice } from "./widgets.js";

/** @typedef {{busy: boolean, error?: import("../app/api.js").ApiError}} Attempt */

const element = /** @type {HTMLDialogElement} */ (document.getElementById("dialog"));
/** @type {{draw?: () => Child}} */
const state = {};

/** @param {string} title @param {() => Child} content @param {Attempt} [action] Keeps the dialog open while busy. */
export function openDialog(title, content, action) {
  set(state, { draw: () => [h("h2", { id: "dialog-title" }, title), content()] });
  element.oncancel = (event) => {
    if (action?.busy) event.preventDefault();
  };
  element.replaceChildren();
  patch(element, state.draw?.());
  element.showModal();
}

export function closeDialog() {
  element.close();
}

export function drawDialog() {
  patch(element, element.open && state.draw?.());
}

/** Runs a dialog's request, unless one is in flight. @param {Attempt} action @param {() => Promise<void>} request */
export async function attempt(action, request) {
  if (action.busy) return;
  set(action, { busy: true, error: undefined });
  try {
    await request();
  } catch (error) {
    action.error = asApiError(error);
  } finally {
    set(action, { busy: false });
  }
}

/** The error of the last attempt, and the buttons. @param {Attempt} action @param {Child[]} buttons */
export function dialogFooter({ busy, error }, ...buttons) {
  const doubt = error?.uncertain ? " The request may have taken effect. It is safe to try again." : "";
  return [
    error && notice("bad", `${capitalize(error.message)}.${doubt}`),
    h(
      "div.row.actions",
      {},
      h("span.muted", { role: "status" }, busy && "Waiting for the cluster…"),
      h("button", { type: "button", disabled: busy, onclick: closeDialog }, "Close"),
      buttons,
    ),
  ];
}
