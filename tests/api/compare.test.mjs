// Each case is the source of a crate before and after a change, which goes through the real rustdoc.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import { fileURLToPath } from "node:url";

import { compare } from "./compare.mjs";
import { complaints, parseExceptions } from "./exceptions.mjs";
import { Library } from "./library.mjs";

/** @type {[name: string, before: string, after: string, ...breaks: string[]][]} */
const CASES = [
  ["removed_function", "pub fn f() {}", "fn f() {}", "removed f"],
  ["removed_module", "pub mod m { pub fn f() {} }", "", "removed m"],
  ["removed_type", "pub struct S; impl S { pub fn f() {} }", "", "removed S"],
  ["removed_method", "pub struct S; impl S { pub fn f() {} }", "pub struct S;", "removed S::f"],
  ["removed_variant", "pub enum E { A, B }", "pub enum E { A, C }", "removed E::B"],
  ["removed_field", "pub struct S { pub a: u8, b: u8 }", "pub struct S { a: u8, b: u8 }", "removed S::a"],
  ["removed_derive", "#[derive(Clone)] pub struct S;", "pub struct S;", "removed <S as core::clone::Clone>"],
  ["lost_sync", "pub struct S(u8);", "pub struct S(std::cell::Cell<u8>);", "removed <S as core::marker::Sync>"],
  ["changed_parameter", "pub fn f(_: &u8) {}", "pub fn f(_: &mut u8) {}", "changed f"],
  ["changed_result", "pub fn f() -> Option<u8> {}", "pub fn f() -> Option<u16> {}", "changed f"],
  ["changed_constant", "pub const C: u8 = 1;", "pub const C: u16 = 1;", "changed C"],
  ["changed_field", "pub enum E { A { a: u8 } }", "pub enum E { A { a: u16 } }", "changed E::A::a"],
  ["changed_alias", "pub type A = u8;", "pub type A = u16;", "changed A"],
  ["changed_form", "pub struct S;", "pub struct S {}", "changed S"],
  ["lost_const", "pub const fn f() {}", "pub fn f() {}", "changed f"],
  ["new_lifetime", "pub struct S { a: u8 }", "pub struct S<'a> { a: &'a u8 }", "changed S"],
  ["new_bound", "pub fn f<T>(_: T) {}", "pub fn f<T>(_: T) where T: Clone {}", "changed f"],
  ["new_field", "pub struct S { pub a: u8 }", "pub struct S { pub a: u8, pub b: u8 }", "added S::b"],
  ["new_private_field", "pub struct S { pub a: u8 }", "pub struct S { pub a: u8, b: u8 }", "changed S"],
  ["newly_non_exhaustive", "pub struct S {}", "#[non_exhaustive] pub struct S {}", "changed S"],
  ["new_required_method", "pub trait T {}", "pub trait T { fn f(&self); }", "added T::f"],
  ["new_supertrait", "pub trait T {}", "pub trait T: Send {}", "changed T"],
  ["lost_default", "pub trait T { fn f() {} }", "pub trait T { fn f(); }", "added T::f"],
  [
    "changed_capacity",
    "pub struct V<const N: usize>; const FEW: usize = 4; pub fn f(_: V<FEW>) {}",
    "pub struct V<const N: usize>; const FEW: usize = 6; pub fn f(_: V<FEW>) {}",
    "changed f",
  ],
  [
    "changed_receiver",
    "pub struct S; impl S { pub fn f(&self) {} }",
    "pub struct S; impl S { pub fn f(self) {} }",
    "changed S::f",
  ],
  [
    "namesake_in_a_signature",
    "pub mod a { pub struct S; } pub mod b { pub struct S; } pub fn f(_: a::S) {}",
    "pub mod a { pub struct S; } pub mod b { pub struct S; } pub fn f(_: b::S) {}",
    "changed f",
  ],
  [
    "changed_associated_type",
    "pub trait T { type O; } pub struct S; impl T for S { type O = u8; }",
    "pub trait T { type O; } pub struct S; impl T for S { type O = u16; }",
    "changed <S as T>::O",
  ],
  [
    "generic_impl_that_misses_a_type",
    "pub trait T {} pub struct P<R>(R); pub struct A; impl T for P<A> {}",
    "pub trait T {} pub struct P<R>(R); pub struct A; pub trait Op {} impl<R: Op> T for P<R> {}",
    "removed <P<A> as T>",
  ],

  ["additions", "pub enum E { A } pub trait T {}", "pub enum E { A, B } pub trait T { fn f(&self) {} } pub fn g() {}"],
  ["private_items", "struct S; pub struct T; impl T { pub(crate) fn f() {} } mod m { pub fn g() {} }", "pub struct T;"],
  ["field_beside_a_private_one", "pub struct S { a: u8 }", "pub struct S { a: u8, pub b: u8 }"],
  ["renamed_parameters", "pub fn f<T: Clone + Send>(a: T) {}", "pub fn f<U>(b: U) where U: Clone {}"],
  ["parameter_with_a_default", "pub struct S(u8); pub fn f(_: S) {}", "pub struct S<T = u8>(T); pub fn f(_: S) {}"],
  [
    "renamed_capacity",
    "pub struct V<const N: usize>; const OLD: usize = 4; pub fn f(_: V<OLD>) {}",
    "pub struct V<const N: usize>; mod m { pub const NEW: usize = 4; } pub fn f(_: V<{ m::NEW }>) {}",
  ],
  [
    "module_in_a_private_folder",
    "pub mod m { pub struct S; pub fn f(_: S) {} }",
    "mod folder { pub mod m { pub struct S; pub fn f(_: S) {} } } pub use folder::m;",
  ],
  [
    "old_names_as_aliases",
    "pub struct Old { pub a: u8 } impl Old { pub fn m(self) {} } pub fn f(_: Old) {}",
    `pub struct New { pub a: u8 } pub fn g(_: New) {} pub use old::*;
     mod old { pub type Old = super::New; pub use super::g as f; impl Old { pub fn m(self) {} } }`,
  ],
  [
    "type_as_an_instance_of_a_generic_one",
    "pub trait T { type O; } pub struct S(u8); impl T for S { type O = u8; } pub fn f() -> S {}",
    `pub trait T { type O; } pub struct P<R>(R); pub type S = P<A>; pub struct A; pub fn f() -> P<A> {}
     mod sealed { pub trait Op { type O; } impl Op for super::A { type O = u8; } }
     impl<R: sealed::Op> T for P<R> { type O = R::O; }`,
  ],
];

/**
 * One crate with a module for each case, since rustdoc is slow to start.
 * @param {string[]} sources
 */
function library(sources) {
  const folder = mkdtempSync(join(tmpdir(), "api-"));
  const input = sources.map((source, at) => `pub mod ${CASES[at][0]} { ${source} }`).join("\n");
  try {
    const rustdoc = fileURLToPath(new URL("rustdoc", import.meta.url));
    execFileSync(rustdoc, ["-", "--crate-name=cases", "--edition=2024", "--out-dir", folder], { input });
    return new Library(folder);
  } finally {
    rmSync(folder, { recursive: true });
  }
}

const found = [...compare(library(CASES.map((it) => it[1])), library(CASES.map((it) => it[2]))).keys()];

for (const [name, , , ...breaks] of CASES) {
  test(`${name} is ${breaks.length > 0 ? "a" : "no"} break`, () => {
    const prefix = `cases::${name}::`;
    const own = found.filter((it) => it.includes(prefix)).map((it) => it.replaceAll(prefix, ""));
    assert.deepEqual(own, breaks);
  });
}

test("an exception excuses only its own break", () => {
  const breaks = new Map([
    ["removed a", ""],
    ["changed b", "why"],
  ]);
  assert.deepEqual(complaints(breaks, parseExceptions("# A reason.\nremoved a\n")), ["changed b\n    why"]);
});

test("an exception that is no longer needed fails", () => {
  assert.deepEqual(complaints(new Map(), ["removed a"]), ["this exception is no longer needed: removed a"]);
});

test("an exception needs a reason", () => {
  assert.throws(() => parseExceptions("# A reason.\nremoved a\n\nremoved b\n"), /"removed b" needs a reason/);
});
