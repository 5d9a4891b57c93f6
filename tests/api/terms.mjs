// Types as plain trees, so that two ways to write a type give the same tree.

/** @typedef {{ head: string, args: Term[] }} Term */

/** @type {(head: string, ...args: Term[]) => Term} */
export const term = (head, ...args) => ({ head, args });

/** @type {(it: Term) => string} */
export const show = (it) => (it.args.length > 0 ? `${it.head}<${it.args.map(show).join(", ")}>` : it.head);

/** @type {(a: Term, b: Term) => boolean} */
export const same = (a, b) => show(a) === show(b);

/** @type {(it: Term) => string[]} */
export const heads = (it) => [it.head, ...it.args.flatMap(heads)];

/**
 * Whether `actual` is an instance of `pattern`, whose variables begin with `?`. They are added to `values`.
 * @param {Term} pattern
 * @param {Term} actual
 * @param {Map<string, Term>} values
 * @returns {boolean}
 */
export function matches(pattern, actual, values) {
  if (pattern.head.startsWith("?")) {
    const value = values.get(pattern.head) ?? actual;
    values.set(pattern.head, value);
    return same(value, actual);
  }
  return (
    pattern.head === actual.head &&
    pattern.args.length === actual.args.length &&
    pattern.args.every((arg, at) => matches(arg, actual.args[at], values))
  );
}
