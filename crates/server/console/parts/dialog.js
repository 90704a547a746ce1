// The modal dialog. The browser confines the focus to it, and restores the focus afterwards. An open dialog has its own
// entry in the browser's history, so that Back closes it.

import { asApiError } from "../app/api.js";
import { h, patch, redraw, set } from "../app/dom.js";
import { capitalize } from "../app/format.js";
import { notice } from "./widgets.js";

/**
 * @typedef {object} Attempt
 * @property {boolean} busy
 * @property {import("../app/api.js").ApiError} [error] Of the last request.
 * @property {boolean} [isInDoubt] Whether any request so far has ended with an unknown outcome.
 */

const ENTRY = "dialog";
const element = /** @type {HTMLDialogElement} */ (document.getElementById("dialog"));
/** @type {{draw?: () => Child, action?: Attempt, href?: string, hasText?: boolean, isClosing?: boolean, isHidden?: boolean}} */
let state = {};

/** @param {string} title @param {() => Child} content @param {Attempt} [action] Keeps the dialog open while busy. */
export function openDialog(title, content, action) {
  if (history.state !== ENTRY) history.pushState(ENTRY, "");
  state = { draw: () => [h("h2", { id: "dialog-title" }, title), content()], action, href: location.href };
  element.replaceChildren();
  patch(element, state.draw?.());
  element.showModal();
  redraw();
}

/** Closes the dialog without asking. @param {string} [link] The page to show next. */
export function closeDialog(link) {
  if (!hasDialog() || state.isClosing) return;
  state.isClosing = true;
  // Either step leaves the dialog's entry, and `popstate` then closes it.
  if (link) location.replace(link);
  else history.back();
}

/** Whether a dialog is open, even if it is hidden. */
export function hasDialog() {
  return element.open || Boolean(state.isHidden);
}

/** Forgets the dialog and its text, so that a reload need not ask. */
export function discardDialog() {
  state = {};
  element.close();
}

/** A hidden dialog keeps its elements, and so all that the user has entered. @param {boolean} isHidden */
export function drawDialog(isHidden) {
  if (hasDialog() && isHidden !== Boolean(state.isHidden)) {
    state.isHidden = isHidden;
    if (isHidden) element.close();
    else element.showModal();
    // The login has dealt with that error.
    if (state.action?.error?.status === 401) state.action.error = undefined;
  }
  if (!state.isHidden) patch(element, element.open && state.draw?.());
}

function mayClose() {
  return state.isClosing || (!state.action?.busy && (!state.hasText || confirm("Discard what you have typed?")));
}

/** @param {Event} event */
function dismiss(event) {
  event.preventDefault();
  if (mayClose()) closeDialog();
}

element.addEventListener("input", ({ target }) => (state.hasText ||= !(target instanceof HTMLSelectElement)));
element.addEventListener("cancel", dismiss);
// The browser lets a page refuse only the first of two cancel events, so Escape must not cause one.
addEventListener("keydown", (event) => element.open && event.key === "Escape" && !event.isComposing && dismiss(event));
addEventListener("beforeunload", (event) => {
  if (hasDialog() && state.hasText && !state.isClosing) event.preventDefault();
});
addEventListener("popstate", () => {
  if (!hasDialog()) return;
  if (mayClose()) discardDialog();
  else history.pushState(ENTRY, "", state.href);
  redraw();
});

/** Runs a dialog's request, unless one is in flight. @param {Attempt} action @param {() => Promise<void>} request */
export async function attempt(action, request) {
  if (action.busy) return;
  set(action, { busy: true, error: undefined });
  try {
    await request();
  } catch (error) {
    action.error = asApiError(error);
    action.isInDoubt ||= action.error.uncertain;
  } finally {
    set(action, { busy: false });
  }
}

/** Replaces the API's names of fields with their labels. Each input is named after its field. @param {string} message */
export function withLabels(message) {
  return message.replace(/^\w+(?=: )|\b[a-z]+_\w+/g, (name) => {
    const label = element.querySelector(`label:has([name="${name}"])`);
    return label?.firstChild?.textContent ?? name;
  });
}

/** The error of the last attempt, and the buttons. @param {Attempt} action @param {Child[]} buttons */
export function dialogFooter({ busy, error, isInDoubt }, ...buttons) {
  const doubt = error?.uncertain
    ? "The request may have taken effect. It is safe to try again."
    : "An earlier attempt may have taken effect.";
  return [
    error && notice("bad", `${capitalize(withLabels(error.message))}.`),
    isInDoubt && notice("warn", doubt),
    h(
      "div.row.actions",
      {},
      h("span.muted", { role: "status" }, busy && "Waiting for the cluster…"),
      h("button", { type: "button", disabled: busy, onclick: dismiss }, "Close"),
      buttons,
    ),
  ];
}
