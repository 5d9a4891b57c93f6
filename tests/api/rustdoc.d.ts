// The parts of rustdoc's JSON that the comparison reads. An enum is an object with one key, which names its variant.

export interface Crate {
  root: number;
  index: Record<number, Item>;
  /** Where each item that the crate mentions is defined, which may be a private module. */
  paths: Record<number, { path: string[]; kind: string } | undefined>;
}

export interface Item {
  id: number;
  name: string;
  /** It is `default` for what is as visible as its parent. */
  visibility: "public" | "default" | "crate" | object;
  attrs: unknown[];
  /** Not in the JSON: the crate whose numbers this item uses. */
  crate: Crate;
  inner: {
    module?: { items: number[] };
    use?: { source: string; name: string; id: number | null; is_glob: boolean };
    struct?: { kind: Shape; generics: Generics };
    enum?: { variants: number[]; generics: Generics };
    variant?: { kind: Shape };
    struct_field?: Type;
    type_alias?: { type: Type; generics: Generics };
    trait?: { items: number[]; generics: Generics; bounds: Bound[]; is_dyn_compatible: boolean };
    impl?: Impl;
    function?: { sig: Signature; generics: Generics; header: Header; has_body: boolean };
    constant?: { type: Type; const: { value: string | null } };
    static?: { type: Type };
    assoc_const?: { type: Type; value: string | null };
    assoc_type?: { type: Type | null; bounds: Bound[] };
  };
}

export interface Impl {
  generics: Generics;
  trait: Path | null;
  for: Type;
  items: number[];
  is_negative: boolean;
  blanket_impl: Type | null;
}

/** The fields of a struct or variant. */
export type Shape = string | { tuple?: number[]; plain?: { fields: number[] }; struct?: { fields: number[] } };

export type Header = { is_const: boolean; is_unsafe: boolean; is_async: boolean };
export type Signature = { inputs: [string, Type][]; output: Type | null };
export type Bound = { trait_bound?: { trait: Path; modifier: string } };

export interface Generics {
  params: Parameter[];
  where_predicates: { bound_predicate?: { type: Type; bounds: Bound[] } }[];
}

export interface Parameter {
  name: string;
  kind: {
    lifetime?: object;
    type?: { bounds: Bound[]; default: Type | null; is_synthetic: boolean };
    const?: { default: string | null };
  };
}

export interface Path {
  path: string;
  id: number;
  args: {
    angle_bracketed?: {
      args: { type?: Type; const?: { expr: string } }[];
      constraints: { name: string; binding: { equality?: { type?: Type }; constraint?: Bound[] } }[];
    };
    parenthesized?: { inputs: Type[]; output: Type | null };
  } | null;
}

export interface Type {
  resolved_path?: Path;
  generic?: string;
  primitive?: string;
  tuple?: Type[];
  slice?: Type;
  array?: { type: Type; len: string };
  borrowed_ref?: { lifetime: string | null; is_mutable: boolean; type: Type };
  raw_pointer?: { is_mutable: boolean; type: Type };
  function_pointer?: { sig: Signature; header: Header };
  dyn_trait?: { traits: { trait: Path }[] };
  impl_trait?: Bound[];
  qualified_path?: { name: string; self_type: Type; trait: Path | null };
}
