// The crates of one revision, and the public paths by which a program can name their items.

import { readFileSync, readdirSync } from "node:fs";
import { join } from "node:path";

/** @import { Crate, Item } from "./rustdoc.js" */

/**
 * What a name stands for. An item of a foreign crate has only a `definition`.
 * @typedef {{ definition: string, kind: string, item?: Item }} Target
 */

const VALUES = ["function", "constant", "static"];
/** The compiler implements these by itself, and stable Rust cannot name them or hardly ever does. */
const IGNORED_TRAITS = /::(Freeze|StructuralPartialEq|TrivialClone|(Unsafe)?Unpin|(Ref)?UnwindSafe)$/;

/**
 * A function and a module may have the same path, so a key also tells the namespace.
 * @param {string} path
 * @param {string} kind
 */
const keyOf = (path, kind) => path + (VALUES.includes(kind) ? "()" : kind === "macro" ? "!" : "");

/** @param {string} key */
export const pathOf = (key) => key.replace(/\(\)$/, "");

/**
 * The public ones among an item's members.
 * @param {Item} parent
 * @param {number[]} ids
 */
export const children = (parent, ids) =>
  ids.map((id) => parent.crate.index[id]).filter((it) => it?.visibility === "public" || it?.visibility === "default");

export class Library {
  /** @type {Map<string, Item>} Items by the key of their definition. */
  definitions = new Map();
  /** @type {Map<string, Target>} Everything that a program can name, by key. Short paths come first. */
  exports = new Map();
  /** @type {Map<string, string[]>} The keys in `exports` of each definition's key. */
  names = new Map();
  /** @type {Map<string, Set<string>>} The values of the constants of each name, for those of type `usize`. */
  constants = new Map();
  /** @type {Item[]} All `impl` blocks, except the copies of blanket ones that rustdoc adds to each type. */
  impls = [];

  /** @param {string} folder It has rustdoc's file for each crate. */
  constructor(folder) {
    const files = readdirSync(folder).filter((it) => it.endsWith(".json"));
    if (files.length === 0) throw new Error(`${folder} has no JSON files`);
    /** @type {Crate[]} */
    const crates = files.sort().map((file) => JSON.parse(readFileSync(join(folder, file), "utf8")));
    for (const crate of crates) this.#define(crate);
    this.#export(crates.map((crate) => crate.index[crate.root]));
  }

  /** @param {Crate} crate */
  #define(crate) {
    for (const item of Object.values(crate.index)) {
      item.crate = crate;
      const summary = crate.paths[item.id];
      if (summary) this.definitions.set(keyOf(summary.path.join("::"), summary.kind), item);
      const value = item.inner.constant?.const.value?.match(/^([\d_]+)usize$/)?.[1].replaceAll("_", "");
      if (value) this.constants.set(item.name, (this.constants.get(item.name) ?? new Set()).add(value));
      const impl = item.inner.impl;
      if (!impl || impl.blanket_impl || impl.is_negative) continue;
      if (!IGNORED_TRAITS.test(crate.paths[impl.trait?.id ?? -1]?.path.join("::") ?? "")) this.impls.push(item);
    }
  }

  /** @param {Item[]} roots */
  #export(roots) {
    // The queue grows while it is read, so the walk is breadth first.
    const queue = roots.map((root) => ({ key: root.name, target: this.target(root.crate, root.id), above: [root] }));
    for (const { key, target, above } of queue) {
      this.exports.set(key, target);
      const definition = keyOf(target.definition, target.kind);
      this.names.set(definition, [...(this.names.get(definition) ?? []), key]);
      if (!target.item?.inner.module) continue;
      for (const [name, member] of [...this.#members(target.item, [])].sort(([a], [b]) => (a < b ? -1 : 1))) {
        // A module that exports one above it would have endless paths.
        if (member.item && above.includes(member.item)) continue;
        queue.push({ key: `${key}::${name}`, target: member, above: member.item ? [...above, member.item] : above });
      }
    }
  }

  /**
   * The names in a module or enum. Its own hide those that a glob brings in.
   * @param {Item} parent
   * @param {Item[]} globbing The modules whose globs have led here.
   * @returns {Map<string, Target>}
   */
  #members(parent, globbing) {
    const [globbed, own] = [new Map(), new Map()];
    for (const item of children(parent, parent.inner.module?.items ?? parent.inner.enum?.variants ?? [])) {
      const use = item.inner.use;
      const target = this.target(item.crate, use?.id ?? item.id, use?.source);
      if (!use?.is_glob) {
        own.set(keyOf(use?.name ?? item.name, target.kind), target);
      } else if (target.item && !globbing.includes(target.item)) {
        for (const [name, member] of this.#members(target.item, [...globbing, parent])) globbed.set(name, member);
      }
    }
    return new Map([...globbed, ...own]);
  }

  /**
   * What a crate means by a number, which may be an item of another crate.
   * @param {Crate} crate
   * @param {number} id
   * @param {string} written The path in the source, for the few items of which rustdoc knows no other.
   * @returns {Target}
   */
  target(crate, id, written = "") {
    const { path, kind } = crate.paths[id] ?? { path: written.split("::").slice(-1), kind: "unknown" };
    const definition = path.join("::");
    return { definition, kind, item: crate.index[id] ?? this.definitions.get(keyOf(definition, kind)) };
  }
}
