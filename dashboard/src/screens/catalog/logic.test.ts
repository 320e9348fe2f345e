import { expect, it } from "vitest";

import { answersOf, fieldErrorOf, freeName, installCommand, NAME, REUSE_DATA } from "@/screens/catalog/answers";
import { question, refusal, WIKI } from "@/screens/catalog/fixtures";
import { searchEntries } from "@/screens/catalog/search";
import { signInUrls } from "@/screens/catalog/SignInCard";

it("finds the entries that have every word, in any case", () => {
  const git = { ...WIKI, name: "git", title: "Forge", description: "Code.", needs: ["a PostgreSQL database"] };
  const found = (search: string) => searchEntries([git, WIKI], search).map(({ name }) => name);
  expect(found("  ")).toEqual(["git", "wiki"]);
  expect(found("postgres FORGE")).toEqual(["git"]);
  expect(found("postgres pages")).toEqual([]);
  expect(found(".*")).toEqual([]);
});

it("sends the answers that differ from their defaults, also empty ones", () => {
  const questions = [...WIKI.questions, question("SIZE", { default: "3" }), question("KEY", { default: null })];
  const typed = new Map(Object.entries({ USER: "", SIZE: "3", GONE: "x" }));
  expect(answersOf(questions, typed)).toEqual({ USER: "", KEY: "" });
});

it("quotes the answers in the command, and leaves out secrets", () => {
  const entry = { ...WIKI, questions: [...WIKI.questions, question("KEY", { type: "secret", default: null })] };
  expect(installCommand(entry, { name: "wiki", typed: new Map(), reuseData: false })).toBe(
    "freecloud catalog install wiki",
  );
  const typed = new Map(Object.entries({ USER: "$(id)", KEY: "hunter2" }));
  expect(installCommand(entry, { name: "notes", typed, reuseData: true })).toBe(
    "freecloud catalog install wiki --name notes --set 'USER=$(id)' --reuse-data",
  );
});

it("suggests a name that is free", () => {
  expect(freeName("wiki", ["git"])).toBe("wiki");
  expect(freeName("wiki", ["wiki-2", "wiki"])).toBe("wiki-3");
});

it("assigns each refusal to its field", () => {
  const fieldOf = (code: string, title: string) => fieldErrorOf(refusal(code, title, "why"), WIKI.questions)?.field;
  expect(fieldOf("catalog.answer", "invalid answer for USER_MAIL")).toBe("USER_MAIL");
  expect(fieldOf("catalog.answer", "invalid answer for USER")).toBe("USER");
  expect(fieldOf("catalog.answer", "invalid answer for OTHER")).toBeUndefined();
  expect(fieldOf("catalog.name-taken", "cannot install wiki")).toBe(NAME);
  expect(fieldOf("catalog.data-exists", "cannot install wiki")).toBe(REUSE_DATA);
  expect(fieldOf("no-quorum", "invalid answer for USER")).toBeUndefined();
});

it("offers the sign-in page under each of the app's URLs", () => {
  const urls = ["http://wiki.localhost:1/", "http://0.0.0.0:1/apps/wiki/"];
  expect(signInUrls(urls, "http://wiki.localhost:1/login")).toEqual([
    "http://wiki.localhost:1/login",
    "http://0.0.0.0:1/apps/wiki/login",
  ]);
  expect(signInUrls(urls, "http://wiki.localhost:12/")).toEqual(["http://wiki.localhost:12/"]);
  expect(signInUrls([], null)).toEqual([]);
});
