import { CompletionContext, type CompletionSource } from "@codemirror/autocomplete";
import { ensureSyntaxTree } from "@codemirror/language";
import { EditorState } from "@codemirror/state";
import { expect, test } from "vitest";

import { sqlLanguage } from "@/screens/sql/editor/completion";

const plain = (name: string) => ({ name, quoted: name });
const TABLES = [
  { ...plain("guests"), schema: plain("public"), isVisible: true, columns: [{ name: "order", quoted: '"order"' }] },
  { name: 'a."b', quoted: '"a.""b"', schema: plain("public"), isVisible: true, columns: [plain("odd")] },
  { ...plain("carts"), schema: plain("app_shop"), isVisible: false, columns: [plain("total")] },
];

/** Return the texts that can be inserted where `text` has a bar. */
async function offered(text: string) {
  const at = text.indexOf("|");
  const created = EditorState.create({ doc: text.replace("|", ""), extensions: sqlLanguage(TABLES) });
  ensureSyntaxTree(created, created.doc.length, 30_000); // a new state parses for only 20 ms
  const { state } = created.update();
  const sources = state.languageDataAt<CompletionSource>("autocomplete", at);
  const results = await Promise.all(sources.map(async (source) => source(new CompletionContext(state, at, false))));
  return results.flatMap((result) => result?.options ?? []).map((option) => option.apply ?? option.label);
}

test("a table is offered alone only if the search path finds it", async () => {
  const options = await offered("SELECT * FROM g|");
  expect(options).toEqual(expect.arrayContaining(["guests", '"a.""b"', "app_shop", "GROUP"]));
  expect(options).not.toContain("carts");
  expect(await offered("SELECT * FROM app_shop.|")).toEqual(["carts"]);
});

test("the columns of the named tables are offered, in quotes where needed", async () => {
  const options = await offered("SELECT o| FROM Guests");
  expect(options).toContain('"order"');
  expect(options).not.toContain("odd");
  expect(await offered("SELECT c.| FROM app_shop.carts c")).toEqual(["total"]);
  expect(await offered("SELECT 'o|' FROM guests")).not.toContain('"order"');
});
