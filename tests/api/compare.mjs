// Finds what a program could do with a release's libraries, and cannot do with the current ones.
//
// A released type is first translated into the type that its public path names now. So an item may move, or become an
// alias of another, without a break.

import { children, pathOf } from "./library.mjs";
import { heads, same, show, term } from "./terms.mjs";
import { INHERENT, Types, genericsOf, parametersOf, placeholders } from "./types.mjs";

/** @import { Library, Target } from "./library.mjs" */
/** @import { Item } from "./rustdoc.js" */
/** @import { Term } from "./terms.mjs" */
/** @import { Scope } from "./types.mjs" */

/**
 * An item with the scope in which it is read, and the bounds of the `impl` block around it.
 * @typedef {{ item: Item, scope: Scope, bounds?: Term[] }} Member
 */

/** @type {(item: Item) => boolean} */
const isExhaustive = (item) => !item.attrs.includes("non_exhaustive");

/** @type {(item: Item) => number} */
const lifetimesOf = (item) => genericsOf(item).params.filter((it) => it.kind.lifetime).length;

/** @type {(item: Item) => boolean} */
const isRequired = ({ inner }) =>
  inner.function?.has_body === false || inner.assoc_type?.type === null || inner.assoc_const?.value === null;

/**
 * The public fields of a struct or variant, and whether a program can build it from them.
 * @param {Item} item
 */
function shapeOf(item) {
  const kind = (item.inner.struct ?? item.inner.variant)?.kind;
  const { tuple, plain, struct } = typeof kind === "object" ? kind : {};
  const ids = tuple ?? (plain ?? struct)?.fields ?? [];
  const fields = children(item, ids);
  const form = tuple ? "tuple" : (plain ?? struct) ? "braces" : "unit";
  return { fields, form, isLiteral: Boolean(kind) && fields.length === ids.length && isExhaustive(item) };
}

/** @type {(item: Item) => Item[]} */
const variantsOf = (item) => children(item, item.inner.enum?.variants ?? []);

class Comparison {
  /** @type {Map<string, string>} An explanation for each break, which is a verb and a path. */
  breaks = new Map();

  /**
   * @param {Library} released
   * @param {Library} current
   */
  constructor(released, current) {
    this.released = released;
    this.current = current;
    this.old = new Types(released);
    this.now = new Types(current);
  }

  /**
   * What has become of a released type or trait.
   * @param {string} definition
   * @returns {Target | undefined}
   */
  #successor(definition) {
    const names = this.released.names.get(definition);
    if (names) return names.map((it) => this.current.exports.get(it)).find(Boolean);
    if (!this.released.definitions.has(definition)) return undefined;
    // No program can name this type, though it may have a value of it. It may have moved within its crate.
    const [crate, name] = [definition.replace(/::.*/, "::"), definition.replace(/.*::/, "::")];
    const namesakes = [...this.current.definitions.keys()].filter((it) => it.startsWith(crate) && it.endsWith(name));
    const moved = namesakes.includes(definition) ? definition : namesakes[0];
    return moved ? { definition: moved, kind: "type", item: this.current.definitions.get(moved) } : undefined;
  }

  /**
   * A released type, as the current libraries have it.
   * @param {Term} type
   * @returns {Term}
   */
  #translate(type) {
    const { head, args } = this.old.resolve(type);
    const [successor, translated] = [this.#successor(head), args.map((it) => this.#translate(it))];
    return this.now.resolve(successor ? this.now.apply(successor, translated) : term(head, ...translated));
  }

  /**
   * @param {string} path
   * @param {Term} before
   * @param {Term} after
   */
  #expectSame(path, before, after) {
    const [expected, actual] = [this.#translate(before), this.now.resolve(after)];
    if (!same(expected, actual)) this.breaks.set(`changed ${path}`, `was ${show(expected)}\nis  ${show(actual)}`);
  }

  /**
   * Whether a current bound follows from the released ones, or from an `impl` block. Foreign types are trusted.
   * @param {Term} bound
   * @param {Term[]} given
   * @returns {boolean}
   */
  #holds(bound, given) {
    const resolved = this.now.resolve(bound);
    const [type, trait] = resolved.args;
    if (given.some((it) => same(this.#translate(it), resolved))) return true;
    if (this.now.blocks(type, trait).some((it) => it.bounds.every((inner) => this.#holds(inner, given)))) return true;
    const isOurs = this.current.definitions.has(type.head) || this.current.definitions.has(trait.head);
    return !isOurs && !type.head.startsWith("$");
  }

  /**
   * @param {string} path
   * @param {Term[]} before
   * @param {Term[]} after
   */
  #expectNoNewBounds(path, before, after) {
    const added = after.filter((it) => !this.#holds(it, before));
    if (added.length > 0) this.breaks.set(`changed ${path}`, `now needs ${added.map(show).join(", ")}`);
  }

  /**
   * Compares two functions, constants, fields or associated types.
   * @param {string} path
   * @param {Member} before
   * @param {Member} after
   */
  #compareMember(path, before, after) {
    const [was, is] = [describe(this.old, before), describe(this.now, after)];
    this.#expectSame(path, was.type, is.type);
    this.#expectNoNewBounds(path, was.bounds, is.bounds);
    if (before.item.inner.function?.header.is_const && !after.item.inner.function?.header.is_const) {
      this.breaks.set(`changed ${path}`, "is no longer const");
    }
  }

  /**
   * Pairs the items of two lists by name, and reports those that have gone.
   * @param {string} path
   * @param {Item[]} before
   * @param {Item[]} after
   */
  #pair(path, before, after) {
    return before.flatMap((was) => {
      const is = after.find((it) => it.name === was.name);
      if (!is) this.breaks.set(`removed ${path}::${was.name}`, "");
      return is ? [{ path: `${path}::${was.name}`, was, is }] : [];
    });
  }

  /**
   * Compares two structs, enums or variants.
   * @param {string} owner
   * @param {Member} before
   * @param {Member} after
   */
  #compareData(owner, before, after) {
    const [old, now] = [shapeOf(before.item), shapeOf(after.item)];
    for (const { path, was, is } of this.#pair(owner, old.fields, now.fields)) {
      this.#compareMember(path, { ...before, item: was }, { ...after, item: is });
    }
    for (const { path, was, is } of this.#pair(owner, variantsOf(before.item), variantsOf(after.item))) {
      this.#compareData(path, { ...before, item: was }, { ...after, item: is });
    }
    if (!old.isLiteral) return;
    if (old.form !== now.form) this.breaks.set(`changed ${owner}`, `had the form ${old.form}, and has ${now.form}`);
    if (!now.isLiteral) this.breaks.set(`changed ${owner}`, "can no longer be built from its fields");
    for (const { name } of now.fields.filter((it) => !old.fields.some((was) => was.name === it.name))) {
      this.breaks.set(`added ${owner}::${name}`, "literals and patterns of the type lack this field");
    }
  }

  /**
   * @param {string} owner
   * @param {Member} before
   * @param {Member} after
   */
  #compareTraits(owner, before, after) {
    const [old, now] = [before, after].map(({ item }) => children(item, item.inner.trait?.items ?? []));
    for (const { path, was, is } of this.#pair(owner, old, now)) {
      this.#compareMember(path, { ...before, item: was }, { ...after, item: is });
    }
    for (const { name } of now.filter(isRequired)) {
      if (old.some((it) => it.name === name && isRequired(it))) continue;
      this.breaks.set(`added ${owner}::${name}`, "implementations of the trait lack this, and it has no default");
    }
    const [was, is] = [before.item.inner.trait, after.item.inner.trait];
    this.#expectSame(
      owner,
      term("supertraits", ...this.old.traits(was?.bounds ?? [], before.scope)),
      term("supertraits", ...this.now.traits(is?.bounds ?? [], after.scope)),
    );
    if (was?.is_dyn_compatible && !is?.is_dyn_compatible) this.breaks.set(`changed ${owner}`, "cannot be dyn any more");
  }

  /**
   * Compares what one public path names. The contents of a type with several paths are compared under the first.
   * @param {string} key
   * @param {Target} before
   * @param {Target} after
   */
  #compareExport(key, before, after) {
    const [path, was, is] = [pathOf(key), before.item, after.item];
    if (!was || !is || was.inner.module || is.inner.module) {
      const isKept = was || is ? before.kind === after.kind : before.definition === after.definition;
      if (!isKept) this.breaks.set(`changed ${path}`, `is now the ${after.kind} ${after.definition}`);
      return;
    }
    if (key !== path) {
      const [old, now] = [was, is].map((item) => ({ item, scope: { crate: item.crate, values: new Map() } }));
      return this.#compareMember(path, old, now);
    }
    const args = placeholders(was, "$");
    const [old, now] = [this.old.apply(before, args), this.now.apply(after, args)];
    this.#expectSame(path, old, now);
    if (heads(now).includes("missing") || lifetimesOf(was) !== lifetimesOf(is)) {
      this.breaks.set(`changed ${path}`, "has other generic parameters");
    }
    const definition = this.current.definitions.get(now.head);
    const first = this.released.names.get(before.definition)?.find((it) => this.current.exports.has(it));
    if (was.inner.type_alias || key !== first) return;
    if (!definition) return void this.breaks.set(`changed ${path}`, `is now ${show(now)}`);
    const released = { item: was, scope: this.old.scope(was, old.args, [["Self", old]]) };
    const current = { item: definition, scope: this.now.scope(definition, now.args, [["Self", now]]) };
    this.#expectNoNewBounds(path, this.old.bounds(was, released.scope), this.now.bounds(definition, current.scope));
    if (was.inner.trait) {
      for (const { scope } of [released, current]) scope.values.set("Self", term("$Self"));
      this.#compareTraits(path, released, current);
    } else {
      this.#compareData(path, released, current);
    }
  }

  /** @param {Item} item A released `impl` block. */
  #compareImpl(item) {
    const old = this.old.block(item, placeholders(item, "$"));
    const mentioned = [old.self, old.trait].flatMap(heads).filter((it) => this.released.definitions.has(it));
    // A private type is no promise, and one that has gone has been reported already.
    if (mentioned.some((it) => !this.released.names.has(it) || !this.#successor(it))) return;
    const blocks = this.now.blocks(this.#translate(old.self), this.#translate(old.trait));
    const isInherent = old.trait === INHERENT;
    const path = isInherent ? this.#name(term(old.self.head)) : `<${this.#name(old.self)} as ${this.#name(old.trait)}>`;
    const applies = (/** @type {{ bounds: Term[] }} */ it) => it.bounds.every((one) => this.#holds(one, old.bounds));
    if (!isInherent && !blocks.some(applies)) return void this.breaks.set(`removed ${path}`, "");
    // The trait itself fixes the signatures of its methods.
    for (const was of old.items.filter((it) => isInherent || it.inner.assoc_type)) {
      const candidates = [...blocks.filter(applies), ...blocks];
      const members = candidates.flatMap((block) => block.items.map((it) => ({ ...block, item: it })));
      const is = members.find((it) => it.item.name === was.name);
      if (is) this.#compareMember(`${path}::${was.name}`, { ...old, item: was }, is);
      else this.breaks.set(`removed ${path}::${was.name}`, "");
    }
  }

  /**
   * A released type by its shortest public path.
   * @param {Term} type
   * @returns {string}
   */
  #name({ head, args }) {
    return show(term(this.released.names.get(head)?.[0] ?? head, ...args.map((it) => term(this.#name(it)))));
  }

  run() {
    for (const [key, before] of this.released.exports) {
      const after = this.current.exports.get(key);
      const parent = key.replace(/::[^:]*$/, "");
      if (after) this.#compareExport(key, before, after);
      else if (parent === key || this.current.exports.has(parent)) this.breaks.set(`removed ${pathOf(key)}`, "");
    }
    for (const item of this.released.impls) this.#compareImpl(item);
    return new Map([...this.breaks].sort(([a], [b]) => (a < b ? -1 : 1)));
  }
}

/**
 * The type of a function, constant, field or associated type, and the bounds under which it can be used.
 * @param {Types} types
 * @param {Member} member
 */
function describe(types, { item, scope: outer, bounds = [] }) {
  const { inner } = item;
  const scope = types.scope(item, placeholders(item, "$fn"), outer.values);
  const value = inner.constant ?? inner.static ?? inner.assoc_const ?? inner.assoc_type;
  const type = inner.function
    ? types.signature(inner.function, scope)
    : types.read(inner.struct_field ?? value?.type ?? { impl_trait: inner.assoc_type?.bounds ?? [] }, scope);
  // A caller may give a function's parameters explicitly, so their number counts.
  const count = parametersOf(item).length;
  return { type: count > 0 ? term(`for${count}`, type) : type, bounds: [...bounds, ...types.bounds(item, scope)] };
}

/**
 * The breaks, such as `removed storage::Pool::open`, each with an explanation that may be empty.
 * @param {Library} released
 * @param {Library} current
 */
export const compare = (released, current) => new Comparison(released, current).run();
