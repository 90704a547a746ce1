// When the focused element is removed or disabled, the browser drops the focus to the body, and a keyboard user has to
// start again from the top. This module passes it to the nearest part of the page that is left. After Back, it returns
// to the link by which the user left. The browser cannot do that, because the page is drawn anew.

/** @typedef {{top: number, link: string | null}} Departure The scroll position, and the link that was followed. */

/** The element that had the focus last, and the card or dialog around it. @type {(HTMLElement | null)[]} */
let last = [];
/** Waits until the page has loaded. @type {Departure | undefined} */
let returnTo;

addEventListener("focusin", ({ target }) => {
  if (target instanceof HTMLElement) last = [target, target.closest("section, dialog")];
});

addEventListener("click", ({ target }) => {
  const link = target instanceof Element && target.closest("#app a");
  if (link) history.replaceState({ top: scrollY, link: link.getAttribute("href") }, "");
});

/** Call this before the first drawing of another place. */
export function enterPlace() {
  scrollTo(0, 0);
  returnTo = history.state?.link ? history.state : undefined;
}

/** @param {Departure} departure */
function goBackTo({ top, link }) {
  scrollTo(0, top);
  all("main a")
    .find((one) => one.getAttribute("href") === link)
    ?.focus({ preventScroll: true });
}

/** @param {string} selector */
function all(selector) {
  return [.../** @type {NodeListOf<HTMLElement>} */ (document.querySelectorAll(selector))];
}

/** A control that leads to another place is drawn anew there. @param {HTMLElement | null} old */
function successor(old) {
  const name = (/** @type {HTMLElement} */ control) => control.getAttribute("aria-label") ?? control.textContent;
  return (old && all("main :is(select, form input, form button)").find((one) => name(one) === name(old))) ?? null;
}

/** @param {HTMLElement | null} element */
function isFocusable(element) {
  return element?.checkVisibility() && !element.matches(":disabled");
}

/** Call this after each drawing. */
export function keepFocus() {
  if (returnTo && !document.querySelector("main [aria-busy]")) {
    goBackTo(returnTo);
    returnTo = undefined;
  }
  if (last.length === 0 || isFocusable(last[0])) return;
  [successor(last[0]), ...last, document.querySelector("main")].find(isFocusable)?.focus({ preventScroll: true });
}
