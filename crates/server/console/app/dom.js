// Describes elements as plain values, and updates the document to match them. Updating in place keeps the focus, the
// selection and scroll positions. Text only ever becomes a text node.

const SVG_TAGS = new Set(["svg", "path"]);
/** Once the user has changed a control, it ignores these attributes and follows only the properties. */
const PROPERTIES = new Set(["value", "selected", "checked"]);
/** @type {WeakMap<Node, View>} */
const shown = new WeakMap();

/**
 * Describes an element. One with another `key` attribute replaces its predecessor instead of updating it.
 * @param {string} selector A tag and its classes, as in `div.card.wide`.
 * @param {Attributes} attributes
 * @param {Child[]} children
 * @returns {View}
 */
export function h(selector, attributes = {}, ...children) {
  const [tag, ...classes] = selector.split(".");
  const names = [...classes, attributes.class].filter(Boolean).join(" ");
  return { tag, attributes: { ...attributes, class: names || false }, children: flatten(children) };
}

/**
 * An absent child becomes empty text, so that its siblings keep their positions.
 * @param {Child} child
 * @returns {(View | string)[]}
 */
function flatten(child) {
  if (Array.isArray(child)) return child.flatMap(flatten);
  return [typeof child === "number" ? String(child) : child || ""];
}

/** @param {Element} parent @param {Child} content */
export function patch(parent, content) {
  const views = flatten(content);
  views.forEach((view, index) => {
    const old = parent.childNodes.item(index);
    const node = old && matches(old, view) ? old : create(view);
    if (typeof view !== "string") update(/** @type {HTMLElement} */ (node), view);
    else if (node.nodeValue !== view) node.nodeValue = view;
    if (!old) parent.append(node);
    else if (old !== node) old.replaceWith(node);
  });
  while (parent.childNodes.length > views.length) parent.lastChild?.remove();
}

/** @param {Node} node @param {View | string} view */
function matches(node, view) {
  const old = shown.get(node);
  return typeof view === "string" ? !old : old?.tag === view.tag && old.attributes.key === view.attributes.key;
}

/** @param {View | string} view */
function create(view) {
  if (typeof view === "string") return document.createTextNode(view);
  if (SVG_TAGS.has(view.tag)) return document.createElementNS("http://www.w3.org/2000/svg", view.tag);
  return document.createElement(view.tag);
}

/** @param {HTMLElement} element @param {View} view */
function update(element, view) {
  const old = shown.get(element)?.attributes ?? {};
  for (const name of Object.keys({ ...old, ...view.attributes })) {
    const value = view.attributes[name];
    if (name === "key" || value === old[name]) continue;
    if (name.startsWith("on")) Reflect.set(element, name, value ?? null);
    else if (name === "style") setStyles(element, /** @type {Styles} */ (value ?? {}));
    else if (PROPERTIES.has(name)) setProperty(element, name, value);
    else if (value === false || value === undefined) element.removeAttribute(name);
    else element.setAttribute(name, String(value));
  }
  shown.set(element, view);
  patch(element, view.children);
}

/** Setting a text field's value also puts the caret at its end. @param {HTMLElement} element @param {string} name @param {unknown} value */
function setProperty(element, name, value = "") {
  // Assigning the text that the user has just typed would move the caret too.
  if (element !== document.activeElement || Reflect.get(element, name) !== value) Reflect.set(element, name, value);
}

/** The content security policy forbids `style` attributes. @param {HTMLElement} element @param {Styles} styles */
function setStyles(element, styles) {
  for (const name of [...element.style]) element.style.removeProperty(name);
  for (const [name, value] of Object.entries(styles)) element.style.setProperty(name, String(value));
}

let scheduled = false;

/** Fires one `redraw` event on the document for any number of changes. */
export function redraw() {
  if (scheduled) return;
  scheduled = true;
  requestAnimationFrame(() => {
    scheduled = false;
    document.dispatchEvent(new Event("redraw"));
  });
}

/** Changes a module's state and redraws. @template {object} T @param {T} state @param {Partial<T>} changes */
export function set(state, changes) {
  Object.assign(state, changes);
  redraw();
}
