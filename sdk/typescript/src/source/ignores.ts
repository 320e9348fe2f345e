/** The ignore rules in force in one folder, as daemon/apps/source/git/ignores.py collects them. The chosen folder is the top. */

import { repositoryAt } from "./git.js";
import { matches, matchesAnyNameIn, parseRules, type Rule } from "./patterns.js";
import { encodingOf } from "./text.js";
import { binary, bytesOf, fileAt, type FileEntry, type Folder } from "./tree.js";

/** Has the format of .gitignore, and also keeps files that git tracks out of a deploy. */
export const DEPLOY_IGNORE = ".freecloudignore";
const GITIGNORE = ".gitignore";
const RULES_BYTES_MAX = 1024 * 1024;

export interface Ignores {
  /** The folder's path within the project, for messages: empty, or ending in a slash. */
  shown: string;
  /** The folder's path within its repository, as a string of bytes. */
  prefix: string;
  /** Lowest precedence first. */
  rules: Rule[];
  /** The rule that ignores this folder or one above it. */
  ignoredBy?: Rule;
  ignoreCase: boolean;
  precompose: boolean;
  /** Files in the index, and the folders that lead to them. */
  tracked: Set<string>;
  /** The rules of the repository that contains this one. */
  outer?: Ignores;
  /** The name of the files that these rules come from. */
  fileName: string;
  /** Only the files within the source folder; one set for each file name and path that leads here. */
  own: Ignores[];
}

/** Collect the rules of the source folder at `path`. */
export async function ignoresOf(root: Folder, path: string[]): Promise<Ignores> {
  let folder = root;
  let ignores = await atTop(root, "");
  for (const name of path) {
    folder = (await folder.list()).get(name) as Folder;
    ignores = await enter(ignores, folder);
  }
  const empty = { ...ignores, rules: [], outer: undefined, ignoredBy: undefined };
  const own = [GITIGNORE, DEPLOY_IGNORE].map((fileName) => withGitignore({ ...empty, fileName }, folder));
  return { ...ignores, own: await Promise.all(own) };
}

/** Return the rules of a subfolder, which may be a repository of its own. */
export async function enter(ignores: Ignores, folder: Folder): Promise<Ignores> {
  const entered = (await repositoryAt(folder))
    ? { ...(await atTop(folder, `${ignores.shown}${folder.name}/`)), outer: below(ignores, folder.name) }
    : await enterPlain(ignores, folder);
  return { ...entered, own: await Promise.all(ignores.own.map((own) => enterPlain(own, folder))) };
}

/** Return the rules of a linked folder: those at its real place, and the source's rules for the link's path. */
export async function follow(ignores: Ignores, link: string, target: Ignores, folder: Folder): Promise<Ignores> {
  const entered = await Promise.all(ignores.own.map((own) => withGitignore(below(own, link), folder)));
  return { ...target, own: [...target.own, ...entered] };
}

/** Drop the rules that ignore this folder as a whole, such as `dist/` or `dist/*`. */
export function asSource(ignores: Ignores): Ignores {
  const { prefix } = ignores;
  const rules = ignores.rules.filter((rule) => rule.negated || rule.base === prefix || !matchesAnyNameIn(rule, prefix));
  return { ...ignores, ignoredBy: undefined, rules };
}

/** Return whether git tracks a file of this folder, or a file below one of its folders. */
export function isTracked(ignores: Ignores, name: string): boolean {
  return ignores.tracked.has(folded(ignores, pathOf(ignores, name)));
}

/** Return the rule of git that excludes an entry. A rule within the source also applies to one that git tracks. */
export function ignoringRule(ignores: Ignores, name: string, isFolder: boolean): Rule | undefined {
  const rule = isTracked(ignores, name) ? undefined : excludingRule(ignores, name, isFolder);
  return rule ?? ruleInSource(ignores, name, isFolder, GITIGNORE);
}

/** Return the rule of an ignore file within the source that excludes an entry, in whichever repository it lies. */
export function ruleInSource(ignores: Ignores, name: string, isFolder: boolean, fileName: string): Rule | undefined {
  const candidates = ignores.own.filter((own) => own.fileName === fileName);
  return candidates.map((each) => excludingRule(each, name, isFolder)).find(Boolean);
}

/** Return the rule that excludes a file in this repository or in one around it, whether it is tracked or not. */
export function ruleInAnyRepository(ignores: Ignores, name: string): Rule | undefined {
  return excludingRule(ignores, name, false) ?? (ignores.outer && ruleInAnyRepository(ignores.outer, name));
}

/** Return whether a rule such as `!node_modules/` asks for this entry. A catch-all does not. */
export function includesByName(ignores: Ignores, name: string, isFolder: boolean): boolean {
  const rule = decidingRule(ignores, name, isFolder);
  return !ignores.ignoredBy && rule !== undefined && rule.negated && !matchesAnyNameIn(rule, ignores.prefix);
}

async function atTop(folder: Folder, shown: string): Promise<Ignores> {
  const repository = await (folder.repository?.(true) ?? repositoryAt(folder));
  const { ignoreCase = false, precompose = true } = repository ?? {};
  const top: Ignores = {
    shown,
    prefix: "",
    rules: [],
    ignoreCase,
    precompose,
    tracked: new Set(),
    fileName: GITIGNORE,
    own: [],
  };
  for (const tracked of (await repository?.tracked()) ?? []) {
    for (let path = folded(top, tracked); path && !top.tracked.has(path); path = path.replace(/\/?[^/]*$/, "")) {
      top.tracked.add(path);
    }
  }
  const withUsers = await withRules(top, repository?.userExclude, "the global ignore file");
  return withGitignore(await withRules(withUsers, repository?.exclude, ".git/info/exclude"), folder);
}

function enterPlain(ignores: Ignores, folder: Folder): Promise<Ignores> {
  const ignoredBy = excludingRule(ignores, folder.name, true);
  return withGitignore({ ...below(ignores, folder.name), ignoredBy }, folder);
}

function below(ignores: Ignores, name: string): Ignores {
  const outer = ignores.outer && below(ignores.outer, name);
  return { ...ignores, shown: `${ignores.shown}${name}/`, prefix: `${pathOf(ignores, name)}/`, outer };
}

async function withGitignore(ignores: Ignores, folder: Folder): Promise<Ignores> {
  return withRules(ignores, await fileAt(folder, [ignores.fileName]), ignores.fileName);
}

async function withRules(ignores: Ignores, file: FileEntry | undefined, name: string): Promise<Ignores> {
  if (!file) return ignores;
  let bytes = await bytesOf(file, RULES_BYTES_MAX);
  // `echo x > .gitignore` writes UTF-16 in Windows PowerShell.
  if (encodingOf(bytes) !== "utf-8") bytes = new TextEncoder().encode(new TextDecoder(encodingOf(bytes)).decode(bytes));
  const content = binary(bytes).replace(/^\xef\xbb\xbf/, "");
  const rules = parseRules(content, ignores.shown + name, ignores.prefix, ignores.ignoreCase);
  return { ...ignores, rules: [...ignores.rules, ...rules] };
}

function excludingRule(ignores: Ignores, name: string, isFolder: boolean): Rule | undefined {
  const rule = ignores.ignoredBy ?? decidingRule(ignores, name, isFolder);
  return rule?.negated ? undefined : rule;
}

function decidingRule(ignores: Ignores, name: string, isFolder: boolean): Rule | undefined {
  const path = pathOf(ignores, name);
  return ignores.rules.findLast((rule) => matches(rule, path, isFolder));
}

function pathOf(ignores: Ignores, name: string): string {
  if (/^[ -~]*$/.test(name)) return ignores.prefix + name;
  return ignores.prefix + binary(new TextEncoder().encode(ignores.precompose ? name.normalize("NFC") : name));
}

function folded(ignores: Ignores, path: string): string {
  return ignores.ignoreCase ? path.toLowerCase() : path;
}
