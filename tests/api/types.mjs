// Reads the types of one revision as terms. Aliases, defaults and associated types are resolved, a type is named by
// its definition, and lifetimes are left out except for `&'static`.

import { children } from "./library.mjs";
import { matches, show, term } from "./terms.mjs";

/** @import { Library, Target } from "./library.mjs" */
/** @import { Bound, Crate, Generics, Header, Impl, Item, Path, Signature, Type } from "./rustdoc.js" */
/** @import { Term } from "./terms.mjs" */

/**
 * Where a type is written: in which crate, and what `Self` and the generic parameters stand for.
 * @typedef {{ crate: Crate, values: Map<string, Term> }} Scope
 */

/**
 * An `impl` block as it applies to one type. An inherent one has the trait `INHERENT`.
 * @typedef {{ self: Term, trait: Term, scope: Scope, bounds: Term[], items: Item[] }} Block
 */

export const INHERENT = term("inherent");

/** @type {(item: Item) => Generics} */
export const genericsOf = ({ inner }) =>
  (inner.struct ?? inner.enum ?? inner.type_alias ?? inner.trait ?? inner.impl ?? inner.function)?.generics ?? {
    params: [],
    where_predicates: [],
  };

/**
 * The types and constants that a caller can give to an item.
 * @param {Item} item
 */
export const parametersOf = (item) =>
  genericsOf(item).params.filter(({ kind }) => !kind.lifetime && !kind.type?.is_synthetic);

/**
 * A term for each parameter that tells only its position, since a parameter's name is free to change.
 * @param {Item} item
 * @param {string} prefix
 */
export const placeholders = (item, prefix) => parametersOf(item).map((_, at) => term(prefix + at));

/** @type {(terms: Term[]) => Term[]} */
const sorted = (terms) => terms.sort((a, b) => (show(a) < show(b) ? -1 : 1));

export class Types {
  /** @type {Map<string, Item[]>} The `impl` blocks by the head of their type. Generic ones are under `?`. */
  #impls = new Map();

  /** @param {Library} library */
  constructor(library) {
    this.library = library;
    for (const item of library.impls) {
      const head = this.block(item, placeholders(item, "?")).self.head.replace(/^\?.*/, "?");
      this.#impls.set(head, [...(this.#impls.get(head) ?? []), item]);
    }
  }

  /**
   * The scope inside an item whose parameters are `args`, or their defaults.
   * @param {Item} item
   * @param {Term[]} args
   * @param {Iterable<[string, Term]>} outer
   */
  scope(item, args, outer = []) {
    const scope = { crate: item.crate, values: new Map(outer) };
    parametersOf(item).forEach(({ name, kind }, at) => {
      const fallback = () =>
        kind.type?.default ? this.read(kind.type.default, scope) : term(kind.const?.default ?? "missing");
      scope.values.set(name, args[at] ?? fallback());
    });
    return scope;
  }

  /**
   * A named type or trait with these arguments.
   * @param {Target} target
   * @param {Term[]} args
   * @returns {Term}
   */
  apply({ definition, item }, args) {
    if (!item) return term(definition, ...args);
    const isConstraint = (/** @type {Term} */ it) => it.head.endsWith(" =");
    const given = args.filter((it) => !isConstraint(it));
    const scope = this.scope(item, given);
    if (item.inner.type_alias) return this.read(item.inner.type_alias.type, scope);
    const surplus = given.slice(scope.values.size);
    return term(definition, ...scope.values.values(), ...surplus, ...args.filter(isConstraint));
  }

  /**
   * @param {Type | null} type
   * @param {Scope} scope
   * @returns {Term}
   */
  read(type, scope) {
    const read = (/** @type {Type} */ it) => this.read(it, scope);
    if (!type || type.tuple) return term("()", ...(type?.tuple ?? []).map(read));
    if (type.resolved_path) return this.path(type.resolved_path, scope);
    if (type.generic) return scope.values.get(type.generic) ?? term(type.generic);
    if (type.primitive) return term(type.primitive);
    if (type.slice) return term("[]", read(type.slice));
    if (type.array) return term("[;]", read(type.array.type), this.#constant(type.array.len, scope));
    if (type.raw_pointer) return term(type.raw_pointer.is_mutable ? "*mut" : "*const", read(type.raw_pointer.type));
    if (type.function_pointer) return this.signature(type.function_pointer, scope);
    if (type.impl_trait) return term("impl", ...this.traits(type.impl_trait, scope));
    if (type.dyn_trait) return term("dyn", ...sorted(type.dyn_trait.traits.map((it) => this.path(it.trait, scope))));
    if (type.borrowed_ref) {
      const { lifetime, is_mutable, type: referent } = type.borrowed_ref;
      return term(`&${lifetime === "'static" ? lifetime : ""}${is_mutable ? " mut" : ""}`, read(referent));
    }
    if (type.qualified_path) {
      const { name, self_type, trait } = type.qualified_path;
      return term(`::${name}`, read(self_type), ...(trait ? [this.path(trait, scope)] : []));
    }
    throw new Error(`rustdoc has written an unknown kind of type: ${JSON.stringify(type)}`);
  }

  /**
   * @param {Path} path
   * @param {Scope} scope
   * @returns {Term}
   */
  path({ path, id, args }, scope) {
    const { angle_bracketed: angled, parenthesized } = args ?? {};
    const terms = (angled?.args ?? []).flatMap((it) =>
      it.type ? [this.read(it.type, scope)] : it.const ? [this.#constant(it.const.expr, scope)] : [],
    );
    for (const { name, binding } of angled?.constraints ?? []) {
      const type = binding.equality?.type ?? { impl_trait: binding.constraint };
      terms.push(term(`${name} =`, this.read(type, scope)));
    }
    if (parenthesized) terms.push(this.read({ tuple: parenthesized.inputs }, scope));
    if (parenthesized) terms.push(this.read(parenthesized.output, scope));
    return this.apply(this.library.target(scope.crate, id, path), terms);
  }

  /**
   * Rustdoc gives a constant argument as it is written. Its value is better, since the constant may be renamed.
   * @param {string} expression
   * @param {Scope} scope
   */
  #constant(expression, scope) {
    const name = expression.replace(/^{ | }$/g, "").replace(/\b[a-z_]\w*::/g, "");
    const values = [...(this.library.constants.get(name) ?? [])];
    return scope.values.get(name) ?? term(values.length === 1 ? values[0] : name);
  }

  /**
   * @param {{ sig: Signature, header: Header }} callable
   * @param {Scope} scope
   * @returns {Term}
   */
  signature({ sig, header }, scope) {
    const inputs = sig.inputs.map(([name, type]) =>
      name === "self" ? term("self", this.read(type, scope)) : this.read(type, scope),
    );
    const head = `${header.is_async ? "async " : ""}${header.is_unsafe ? "unsafe " : ""}fn`;
    return term(head, ...inputs, term("returns", this.read(sig.output, scope)));
  }

  /**
   * @param {Bound[]} bounds
   * @param {Scope} scope
   * @returns {Term[]}
   */
  traits(bounds, scope) {
    const traits = bounds.flatMap(({ trait_bound: it }) => (it && it.modifier !== "maybe" ? [it.trait] : []));
    return sorted(traits.map((it) => this.path(it, scope)));
  }

  /**
   * What an item demands of its parameters, each as `where<type, trait>`.
   * @param {Item} item
   * @param {Scope} scope
   */
  bounds(item, scope) {
    const { where_predicates } = genericsOf(item);
    return [
      ...parametersOf(item).map(({ name, kind }) => ({ type: { generic: name }, bounds: kind.type?.bounds ?? [] })),
      ...where_predicates.flatMap((it) => it.bound_predicate ?? []),
    ].flatMap(({ type, bounds }) => this.traits(bounds, scope).map((it) => term("where", this.read(type, scope), it)));
  }

  /**
   * @param {Item} item An `impl` block.
   * @param {Term[]} args
   * @returns {Block}
   */
  block(item, args) {
    const impl = /** @type {Impl} */ (item.inner.impl);
    const scope = this.scope(item, args);
    const self = this.read(impl.for, scope);
    scope.values.set("Self", self);
    const trait = impl.trait ? this.path(impl.trait, scope) : INHERENT;
    return { self, trait, scope, bounds: this.bounds(item, scope), items: children(item, impl.items) };
  }

  /**
   * The blocks that implement `trait` for `self`, if their bounds hold.
   * @param {Term} self
   * @param {Term} trait
   */
  blocks(self, trait) {
    return [self.head, "?"]
      .flatMap((head) => this.#impls.get(head) ?? [])
      .flatMap((item) => {
        const [variables, values] = [placeholders(item, "?"), new Map()];
        const pattern = this.block(item, variables);
        if (!matches(term("", pattern.self, pattern.trait), term("", self, trait), values)) return [];
        // A parameter that only the bounds mention stays a parameter.
        const args = placeholders(item, "$").map((it, at) => values.get(variables[at].head) ?? it);
        return [this.block(item, args)];
      });
  }

  /**
   * Replaces each associated type by the type that its `impl` block gives it.
   * @param {Term} original
   * @returns {Term}
   */
  resolve(original) {
    const it = term(original.head, ...original.args.map((arg) => this.resolve(arg)));
    if (!it.head.startsWith("::") || it.args.length < 2) return it;
    for (const { items, scope } of this.blocks(it.args[0], it.args[1])) {
      const type = items.find(({ name }) => `::${name}` === it.head)?.inner.assoc_type?.type;
      if (type) return this.resolve(this.read(type, scope));
    }
    return it;
  }
}
