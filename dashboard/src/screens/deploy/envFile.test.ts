import { expect, test } from "vitest";

import { parseEnv, parsePasted } from "./envFile";

test.each([
  ["export A = x y # note", "x y"],
  ["A=x#y", "x#y"],
  ["A= # nothing", ""],
  ['A="1\\n\\"2\\" \\d"', '1\n"2" \\d'],
  ["A='1\r\n${B}'\r\n", "1\n${B}"],
  ["A='C:\\data\\'", "C:\\data\\"],
  ["B=b\nA=${B}-${C:-c}-$B-${D}", "b-c-$B-${D}"],
  ["A=1\nexport A\n\ufeffA=2", "2"],
])("%j sets A to %j", (text, value) => {
  expect(parseEnv(text, ".env").values.get("A")).toBe(value);
});

test.each([
  ["A=1\nhunter2", ".env:2: expected NAME=VALUE"],
  ["1A=hunter2", ".env:1: invalid variable name before the ="],
  ['\n\nA="hunter2\nB=1', ".env:3: the value of A has no closing quote"],
  ['A="hunter"2', ".env:1: the value of A continues after its closing quote"],
  ["A=“hunter2”", ".env:1: the value of A is in typographic quotes"],
  [`A=hunter2\n${"A=${A}${A}\n".repeat(40)}`, ".env:16: the variables expand to more than 256 KiB"],
])("a mistake is named by its line and not by its value: %#", (text, message) => {
  expect(() => parseEnv(text, ".env")).toThrow(expect.objectContaining({ message }) as Error);
});

test("a doubtful line gives a warning", () => {
  expect(parseEnv("A=1\nA=$(date)", ".env").warnings).toEqual([
    ".env:2: the value of A contains $(...); it is stored as text and not run as a command",
    ".env:2: A is set again; the last value is used",
  ]);
});

test("generated text is refused with its line, or its values survive being written and read again", () => {
  const words = ["\nA=", "\nB=", "export ", "${A}", "${", ":-", "$(", ..."Aa}='\"`\\ #\r\n\ufeff“".split("")];
  let seed = 1;
  const below = (limit: number) => (seed = (seed * 48271) % 2147483647) % limit;
  let accepted = 0;
  for (let count = 0; count < 3000; count++) {
    const text = `A=${Array.from({ length: below(12) }, () => words[below(words.length)]).join("")}`;
    const { file, error } = parsePasted(text);
    if (!file) {
      expect(error?.message, text).toMatch(/:\d+: /);
      continue;
    }
    const lines = [...file.values].map(([name, value]) => `${name}=${JSON.stringify(value).replaceAll("$", "\\$")}`);
    expect(parseEnv(lines.join("\n"), ".env").values, text).toEqual(file.values);
    accepted++;
  }
  expect(accepted).toBeGreaterThan(1000);
});
