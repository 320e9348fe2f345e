import { expect, test } from "vitest";

import { readManifest, withEdits, withoutSecrets } from "./manifest.js";

const TEXT = `# Our shop
name: shop # short

# how it starts
command: python app.py
env: {MODE: yes, ZIP: 01234}
secrets: [A, B]
resources: {cpu: 0.50, memory: 1Gi}

# the end
`;

test("an edit changes its value and keeps the other values and the comments", () => {
  expect(withEdits(TEXT, { name: "shop" })).toBe(TEXT);
  const edited = withEdits(TEXT, { name: "blog", "resources.memory": "2Gi" });
  expect(edited).toBe(TEXT.replace("shop #", "blog #").replace("1Gi", "2Gi"));
});

test("a key is added with its section, and an emptied section is removed", () => {
  const added = withEdits("name: a\nhealth:\n", { replicas: "2", "health.path": "/up", "resources.cpu": "1" });
  expect(added).toBe("name: a\nhealth: {path: /up}\nreplicas: 2\nresources: {cpu: 1}\n");
  expect(withEdits(added, { replicas: "", "health.path": "", "resources.cpu": "" })).toBe("name: a\n");
});

test("the comments of a removed key stay", () => {
  const edited = withEdits(TEXT, { name: "", command: "", "resources.cpu": "", "resources.memory": "" });
  expect(edited.match(/#.*/g)).toEqual(TEXT.match(/#.*/g));
});

test.each(["a: b # c", "python ", " x", "'", "*", "null", "[x]", "- a", "a\nb", "/up?a=1,b"])(
  "the value %j is read back as it was typed",
  (value) => {
    const manifest = readManifest(withEdits(TEXT, { command: value, "health.path": value }));
    expect([manifest?.value("command"), manifest?.value("health.path")]).toEqual([value, value]);
  },
);

test("a text that is not a mapping has no values and is not edited", () => {
  for (const text of ["", "- a", "name: [", "a: 1\na: 2"]) {
    expect([readManifest(text), withEdits(text, { name: "x" })]).toEqual([undefined, text]);
  }
});

test("missing secrets are removed for the plan", () => {
  expect(readManifest(withoutSecrets(TEXT, ["A"]))?.list("secrets")).toEqual(["B"]);
  expect(withoutSecrets(TEXT, ["A", "B"])).not.toContain("secrets");
});
