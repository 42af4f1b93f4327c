// Builds elements, and formats numbers. A string always becomes a text node, so that no key's name is read as markup.

/** @typedef {Node | string | false | null | undefined | Child[]} Child */

/** @param {Element} element @param {Record<string, string | number>} attributes @param {Child[]} children */
function fill(element, attributes, children) {
  for (const [name, value] of Object.entries(attributes)) element.setAttribute(name, String(value));
  element.append(...children.flat(Infinity).filter(Boolean));
  return element;
}

/** An HTML element. @param {string} tag @param {string} classes @param {...Child} children */
export function html(tag, classes, ...children) {
  return fill(document.createElement(tag), classes ? { class: classes } : {}, children);
}

/** An SVG element. @param {string} tag @param {Record<string, string | number>} attributes @param {...Child} children */
export function svg(tag, attributes, ...children) {
  return fill(document.createElementNS("http://www.w3.org/2000/svg", tag), attributes, children);
}

/** Sets the content of the element with an id. @param {string} id @param {...Child} children */
export function show(id, ...children) {
  const shown = document.getElementById(id);
  update(shown, fill(shown.cloneNode(false), {}, children));
}

/** Makes `shown` look like `next`. Elements stay in place, and so keep their scroll position, the focus and a selection. */
function update(shown, next) {
  if (shown.isEqualNode(next)) return;
  if (shown.nodeName !== next.nodeName || !(shown instanceof Element)) return shown.replaceWith(next);
  for (const name of shown.getAttributeNames()) if (!next.hasAttribute(name)) shown.removeAttribute(name);
  for (const { name, value } of next.attributes) shown.setAttribute(name, value);
  const [before, after] = [[...shown.childNodes], [...next.childNodes]];
  after.forEach((child, at) => (at < before.length ? update(before[at], child) : shown.append(child)));
  before.slice(after.length).forEach((child) => child.remove());
}

/** A link to the browser's box for a user and a password. @param {string} text */
export function loginLink(text) {
  return fill(document.createElement("a"), { href: "login" }, [text]);
}

/** A heading, and a line that explains it. @param {string} title @param {...Child} note */
export function heading(title, ...note) {
  return [html("h2", "", title), html("p", "note", note)];
}

/** A bar of which a share from 0 to 1 is filled. @param {number} share @param {string} [tone] */
export function bar(share, tone = "") {
  return svg(
    "svg",
    { class: "bar", "aria-hidden": "true" },
    svg("rect", { class: "room", width: "100%", height: "100%" }),
    svg("rect", { class: `used ${tone}`, width: `${(100 * Math.min(share, 1)).toFixed(1)}%`, height: "100%" }),
  );
}

/** @param {number} number */
export function grouped(number) {
  return number.toLocaleString("en-US", { maximumFractionDigits: number < 10 ? 1 : 0 });
}

/** A number and a noun, such as `1 key` or `2,000 keys`. @param {number} number @param {string} noun */
export function counted(number, noun) {
  return `${grouped(number)} ${noun}${number === 1 ? "" : "s"}`;
}

/** @param {number} count */
export function bytes(count) {
  const power = Math.min(Math.floor(Math.log2(Math.max(count, 1)) / 10), 4);
  return power === 0 ? `${count} B` : `${(count / 1024 ** power).toFixed(1)} ${"KMGT"[power - 1]}iB`;
}

/** @param {number} us */
export function duration(us) {
  if (us < 1e3) return `${us} µs`;
  return us < 1e6 ? `${grouped(us / 1e3)} ms` : `${grouped(us / 1e6)} s`;
}

/** The time of day in UTC, as in the logs and the tools. @param {number} seconds since 1970 */
export function clock(seconds) {
  return new Date(seconds * 1000).toLocaleTimeString("en-GB", { timeZone: "UTC" });
}

/** An age such as `40 s` or `5 min`, as `ringfort status` gives it. @param {number} ms */
export function age(ms) {
  const units = [[86_400_000, "days"], [3_600_000, "h"], [60_000, "min"]];
  const [length, unit] = units.find(([length]) => ms >= 2 * length) ?? [1000, "s"];
  return `${Math.floor(Math.max(ms, 0) / length)} ${unit}`;
}

/** Joins words as `a, b and c`, and counts those beyond the fourth. @param {string[]} words */
export function listed(words) {
  const shown = words.length > 5 ? [...words.slice(0, 4), `${words.length - 4} more`] : words;
  return new Intl.ListFormat("en-GB").format(shown);
}

/** @param {number[]} numbers */
export function sum(numbers) {
  return numbers.reduce((total, number) => total + number, 0);
}

/** Turns a clause of `ringfort status` into a sentence. @param {string} clause */
export function sentence(clause) {
  // A clause may begin with a node's id, whose case must stay.
  const startsWithWord = /^(the|all|no|on|replicas|script|stuck|without|zone) /.test(clause);
  return `${startsWithWord ? clause[0].toUpperCase() + clause.slice(1) : clause}.`;
}
