/** The values of the install and update forms, and the field that each of the node's refusals belongs to. */

import type { ApiError } from "@/api/errors";
import { command } from "@/lib/command";
import type { CatalogQuestion, KeptApp } from "@sdk/schema";

/** The text that the user has typed, by question. A question without any shows its default. */
export type Typed = ReadonlyMap<string, string>;

/** The keys of the two fields that are not questions. No variable has such a name. */
export const NAME = "--name";
export const REUSE_DATA = "--reuse-data";

export function valueOf(question: CatalogQuestion, typed: Typed): string {
  return typed.get(question.name) ?? question.default ?? "";
}

/** Return the answers to send. The node fills in the defaults. */
export function answersOf(questions: CatalogQuestion[], typed: Typed): Record<string, string> {
  const changed = questions.filter((question) => valueOf(question, typed) !== question.default);
  return Object.fromEntries(changed.map((question) => [question.name, valueOf(question, typed)]));
}

/** Make the answers of a removed program the defaults. A secret that it has is not asked for again. */
export function withKeptAnswers(questions: CatalogQuestion[], kept: KeptApp | undefined): CatalogQuestion[] {
  if (!kept) return questions;
  return questions
    .filter(({ name }) => !kept.secrets.includes(name))
    .map((question) => ({ ...question, default: kept.answers[question.name] ?? question.default }));
}

/** Return the `--set` flags for the answers. Secrets are left out, and the command asks for them. */
function setFlags(questions: CatalogQuestion[], typed: Typed): string[] {
  const open = questions.filter((question) => question.type !== "secret" && typed.has(question.name));
  return Object.entries(answersOf(open, typed)).flatMap(([name, value]) => ["--set", `${name}=${value}`]);
}

export function installCommand(
  entry: { name: string; questions: CatalogQuestion[] },
  form: { name: string; typed: Typed; reuseData: boolean },
): string {
  const naming = form.name === entry.name ? [] : [NAME, form.name];
  const answers = setFlags(entry.questions, form.typed);
  return command("catalog", "install", entry.name, ...naming, ...answers, form.reuseData && REUSE_DATA);
}

export function updateCommand(name: string, questions: CatalogQuestion[], typed: Typed): string {
  return command("catalog", "update", name, ...setFlags(questions, typed));
}

/** Return the entry's name, with a number if an app or a project has it already. */
export function freeName(entry: string, taken: string[]): string {
  let name = entry;
  for (let number = 2; taken.includes(name); number++) name = `${entry}-${number}`;
  return name;
}

export interface FieldError {
  /** A question's name, NAME or REUSE_DATA. */
  field: string;
  text: string;
}

/** Assign a refusal to a field. Returns undefined for one that is about the whole form. */
export function fieldErrorOf(error: ApiError | undefined, questions: CatalogQuestion[]): FieldError | undefined {
  if (!error) return undefined;
  const { code, title, detail } = error.problem;
  const whole = [title, detail].filter(Boolean).join(": ");
  if (code === "catalog.name-taken" || code === "catalog.name") return { field: NAME, text: whole };
  if (code === "catalog.data-exists") return { field: REUSE_DATA, text: whole };
  if (code !== "catalog.answer") return undefined;
  const variable = /^invalid answer for (\w+)/.exec(title)?.[1];
  const question = questions.find(({ name }) => name === variable);
  return question && { field: question.name, text: detail ?? title };
}
