// Describe the page as a tree of plain objects, and patch the document to match it.
//
// Strings always become text nodes, so data is never parsed as markup. A patch reuses existing nodes, which preserves
// focus, selection and scroll positions. Give a child a `key` if it can change its position among its siblings.

const SVG = "http://www.w3.org/2000/svg";
const PROSE = ["p", "div", "td", "dd"]; // in these elements, text between backticks is shown as code
const described = new WeakMap(); // DOM node -> the description that it was last patched to

/** Describe an element. `selector` is "tag.class.class". The attributes are optional; `on…` ones are event handlers. */
export function h(selector, ...rest) {
  const [tag, ...classes] = selector.split(".");
  const hasAttributes = rest[0]?.constructor === Object && !("tag" in rest[0]);
  const { key, ...attributes } = hasAttributes ? rest.shift() : {};
  attributes.class = [...classes, attributes.class].filter(Boolean).join(" ") || null;
  return { tag, key, attributes, children: PROSE.includes(tag) ? rest.map(withCodeSpans) : rest };
}

function withCodeSpans(child) {
  if (Array.isArray(child)) return child.map(withCodeSpans);
  if (typeof child !== "string") return child;
  return child.split(/`([^`]+)`/).map((text, index) => (index % 2 ? h("code.inline", text) : text));
}

/** Make the children of `parent` match `children`. Null, undefined and false describe nothing. */
export function patch(parent, children) {
  const unused = new Map([...parent.childNodes].map((node) => [described.get(node)?.identity, node]));
  const nodes = flatten(children).map((child) => {
    const node = unused.get(child.identity) ?? create(parent, child);
    unused.delete(child.identity);
    update(node, child);
    return node;
  });
  const kept = new Set(nodes);
  for (const node of [...parent.childNodes]) if (!kept.has(node)) node.remove();
  arrange(parent, nodes);
}

// A child without a key is identified by its position. Empty positions count, so an optional sibling shifts nothing.
function flatten(children, prefix = "") {
  return children.flatMap((child, index) => {
    if (child == null || child === false || child === "") return [];
    if (Array.isArray(child)) return flatten(child, `${prefix}${index}.`);
    if (!child.tag) return [{ text: String(child), identity: `${prefix}${index}` }];
    return [{ ...child, identity: `${child.tag}:${child.key == null ? prefix + index : `key:${child.key}`}` }];
  });
}

function create(parent, { tag }) {
  if (!tag) return document.createTextNode("");
  const inSvg = tag === "svg" || parent.namespaceURI === SVG;
  return inSvg ? document.createElementNS(SVG, tag) : document.createElement(tag);
}

function update(node, description) {
  const previous = described.get(node)?.attributes ?? {};
  described.set(node, description);
  if (!description.tag) {
    if (node.data !== description.text) node.data = description.text;
    return;
  }
  for (const name of Object.keys({ ...previous, ...description.attributes })) {
    const value = description.attributes[name];
    if (value === previous[name]) continue;
    if (name.startsWith("on")) node[name] = value ?? null;
    else if (name === "value" && description.tag === "input") node.value = value ?? "";
    else if (value == null || value === false) node.removeAttribute(name);
    else node.setAttribute(name, value === true ? "" : value);
  }
  patch(node, description.children);
}

// Moving a node drops its focus and selection, so the other nodes move around one that has either.
function arrange(parent, nodes) {
  let cursor = parent.firstChild;
  for (const node of nodes) {
    if (node === cursor || (cursor && isInUse(node) && follows(node, cursor))) cursor = node.nextSibling;
    else parent.insertBefore(node, cursor);
  }
}

function isInUse(node) {
  return node.isConnected && (node.contains(document.activeElement) || node.contains(getSelection().anchorNode));
}

function follows(node, other) {
  return Boolean(other.compareDocumentPosition(node) & Node.DOCUMENT_POSITION_FOLLOWING);
}

/** Tell screen readers about something that happened away from the focus. */
export function announce(message) {
  document.getElementById("announcements").textContent = message;
}
