// @vitest-environment node
import { execFileSync } from "node:child_process";

import { expect, test } from "vitest";

import { pack } from "@sdk/source/pack";
import { select } from "@sdk/source/select";
import { skimText } from "@sdk/source/text";
import type { Bytes, Folder } from "@sdk/source/tree";

import { openArchive } from "./archive";
import { folderOf } from "./fixtures";

/** Run Python, whose archive modules the node reads with. The script writes to `out` and may read `given`. */
function python(script: string, input?: Uint8Array): Bytes {
  const frame = [
    "import io, sys, tarfile, zipfile",
    "given = io.BytesIO(sys.stdin.buffer.read())",
    "out = io.BytesIO()",
  ];
  const code = [...frame, script, "sys.stdout.buffer.write(out.getvalue())"].join("\n");
  return new Uint8Array(execFileSync("python3", ["-c", code], { input: input ?? "" }));
}

function zipOf(files: Record<string, string>, method = "ZIP_DEFLATED", before = ""): Bytes {
  const script = `${before}
with zipfile.ZipFile(out, "w", zipfile.${method}) as archive:
    for name, text in __import__("json").load(given).items():
        archive.writestr(name, text)`;
  return python(script, Buffer.from(JSON.stringify(files)));
}

async function contents(root: Folder): Promise<Record<string, string>> {
  const { files } = await select(root, [], ".");
  return Object.fromEntries(
    await Promise.all(files.map(async (file) => [file.path, await skimText(file.entry)] as const)),
  );
}

async function packed(root: Folder): Promise<Bytes> {
  const blob = await pack(await select(root, [], "."), () => undefined, new AbortController().signal);
  return new Uint8Array(await blob.arrayBuffer());
}

const LONG = `${"long-name-".repeat(12)}/é.txt`;

test("packed files keep their paths and bytes, and only programs are executable", async () => {
  const root = folderOf({
    run: "#!/bin/sh\n",
    empty: "",
    [LONG]: "x".repeat(513),
    big: "\x7fELF".padEnd(300_000, "y"),
  });
  const archive = await packed(root);
  const script = `
with tarfile.open(fileobj=given) as tar:
    for m in tar: out.write(f"{m.name} {m.mode:o} {len(tar.extractfile(m).read())}\\n".encode())`;
  const listed = Buffer.from(python(script, archive)).toString().trim().split("\n");
  expect(listed).toEqual(["big 755 300000", "empty 644 0", "run 755 10", `${LONG} 644 513`]);
  expect(await packed(root)).toEqual(archive);
});

test("packing stops when it is cancelled", async () => {
  const selection = await select(folderOf({ a: "x" }), [], ".");
  await expect(pack(selection, () => undefined, AbortSignal.abort())).rejects.toThrow("aborted");
});

test.each([
  ["deflated", "ZIP_DEFLATED", ""],
  ["stored", "ZIP_STORED", ""],
  ["zip64", "ZIP_DEFLATED", "zipfile.ZIP64_LIMIT = 10"],
])("a %s zip with one top folder and macOS metadata is opened at that folder", async (_, method, before) => {
  const files = { "a.txt": "x".repeat(0xffff), "é/b": "y".repeat(70_000), empty: "" };
  const inFolder = Object.entries(files).map(([path, text]) => [`shop-main/${path}`, text] as const);
  const zip = zipOf(
    { ...Object.fromEntries(inFolder), "__MACOSX/shop-main/._a.txt": "", ".DS_Store": "" },
    method,
    before,
  );
  const root = await openArchive(new File([zip], "download.zip"));
  expect(root.name).toBe("shop");
  expect(await contents(root)).toEqual(files);
});

test("a zip with backslashes and no top folder is named after its file", async () => {
  const root = await openArchive(new File([zipOf({ "src\\a.py": "1", b: "2" })], "My Site (2).zip"));
  expect([root.name, await contents(root)]).toEqual(["My Site", { b: "2", "src/a.py": "1" }]);
});

test.each([
  ["w", "GNU_FORMAT", 0],
  ["w:gz", "PAX_FORMAT", 0],
  ["w:gz", "USTAR_FORMAT", 4000],
])("a tar (%s, %s, %d bytes of padding) keeps long names, links and permissions", async (mode, format, padding) => {
  const script = `
with tarfile.open(fileobj=out, mode="${mode}", format=tarfile.${format}, pax_headers={"comment": "1"}) as tar:
    for name, mode, kind, link in [("./${LONG}", 0o755, b"0", ""), ("./a", 0o644, b"0", ""), ("./hard", 0o644, b"1", "./a"), ("./soft", 0o777, b"2", "a")]:
        member = tarfile.TarInfo(name)
        member.mode, member.type, member.linkname, member.size = mode, kind, link, 0 if link else 2
        tar.addfile(member, io.BytesIO(b"#!"))`;
  const root = await openArchive(new File([python(script), new Uint8Array(padding)], "shop.tar.gz"));
  expect([root.name, await contents(root)]).toEqual(["shop", { a: "#!", hard: "#!", soft: "#!", [LONG]: "#!" }]);
  const { files } = await select(root, [], ".");
  expect(files.filter((file) => file.entry.executable).map((file) => file.path)).toEqual([LONG]);
});

test("a damaged or unsafe archive is refused with the cause", async () => {
  const open = (bytes: BlobPart) => openArchive(new File([bytes], "x.zip"));
  const [zip, tar] = [zipOf({ a: "some text" }, "ZIP_STORED"), await packed(folderOf({ a: "some text" }))];
  await expect(open("<html>")).rejects.toThrow("x.zip is not a .zip, .tar or .tar.gz archive");
  await expect(open(zip.subarray(0, 50))).rejects.toThrow("cannot read the archive x.zip");
  await expect(open(tar.subarray(0, 50))).rejects.toThrow("cannot read the archive x.zip");
  await expect(open(zipOf({ "../a": "" }))).rejects.toThrow("invalid path ../a");
  await expect(open(zipOf({ a: "", "a/b": "" }))).rejects.toThrow("one name for a file and a folder");
  await expect(open(zipOf({ a: "" }, "ZIP_BZIP2"))).rejects.toThrow("compression method");
  await expect(packed(await open(zip.with(33, 0)))).rejects.toThrow("cannot read a");
});
