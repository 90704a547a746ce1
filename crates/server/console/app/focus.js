// When the focused element is removed or disabled, the browser drops the focus to the body, and a keyboard user has to
// start again from the top. This module passes it to the nearest part of the page that is left.

/** The element that had the focus last, and the card or dialog around it. @type {(HTMLElement | null)[]} */
let last = [];

addEventListener("focusin", ({ target }) => {
  if (target instanceof HTMLElement) last = [target, target.closest("section, dialog")];
});

/** @param {HTMLElement | null} element */
function isFocusable(element) {
  return element?.checkVisibility() && !element.matches(":disabled");
}

/** Call this after each drawing. */
export function keepFocus() {
  if (last.length === 0 || isFocusable(last[0])) return;
  [...last, document.querySelector("main")].find(isFocusable)?.focus({ preventScroll: true });
}
