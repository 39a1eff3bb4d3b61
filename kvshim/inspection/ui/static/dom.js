// Builds elements. A string always becomes a text node, so stored values are never markup.

export const byId = (id) => document.getElementById(id);

/** `h("a.row.selected", {href}, ...children)`. False, null and undefined are left out. */
export function h(selector, attributes, ...children) {
  const [tag, ...classes] = selector.split(".");
  const element = document.createElement(tag);
  element.classList.add(...classes.filter(Boolean));
  for (const [name, value] of Object.entries(attributes ?? {})) {
    if (!isPresent(value)) continue;
    if (name.startsWith("on")) element.addEventListener(name.slice(2), value);
    else if (name.startsWith("--")) element.style.setProperty(name, value);
    else element.setAttribute(name, value);
  }
  element.append(...children.flat(Infinity).filter(isPresent));
  return element;
}

/** Replaces the children. The focus returns to the element that has the same `data-id`. */
export function fill(parent, ...children) {
  const focused = parent.contains(document.activeElement) && document.activeElement.dataset.id;
  parent.replaceChildren(...children.flat(Infinity).filter(isPresent));
  if (focused) {
    parent.querySelector(`[data-id="${CSS.escape(focused)}"]`)?.focus({ preventScroll: true });
  }
}

/** `level` is a severity of `kvshim status`: info, warning or critical. */
export function notice(level, ...children) {
  const role = level === "critical" && "alert";
  return h(`div.notice.${level}`, { role }, h("div", null, children));
}

/** A message of the server as a sentence, with `commands` as code. `names` keep their case. */
export function sentence(text, names = []) {
  const isName = (word) => /^(kvshim|etcd)/.test(word) || names.includes(word);
  const parts = `${text}${/[.?]$/.test(text) ? "" : "."}`
    .replace(/^[a-z]+(?= )/, (word) => (isName(word) ? word : capital(word)))
    .split("`");
  return parts.map((part, index) => (index % 2 ? h("code", null, part) : part));
}

export const capital = (text) => text.charAt(0).toUpperCase() + text.slice(1);

const isPresent = (value) => value !== false && value !== null && value !== undefined;
