/** Packing of the selected files into the .tar.gz that a node takes. */

import { chunksOf } from "../streams.js";
import { PACKED_BYTES_MAX, type SelectedFile, type Selection, tooLarge } from "./select.js";
import { BLOCK_BYTES, fileHeader, folderHeader, paddingOf } from "./tar.js";
import { binary, type Bytes, bytesOf, collect, SMALL_FILE_BYTES, sourceError, streamOf, unreadable } from "./tree.js";

const READ_AHEAD = 32;
/** Opening a file takes about as long as packing this many bytes. */
const FILE_COST_BYTES = 32 * 1024;
const PROGRAM_STARTS = ["#!", "\x7fELF"];
const POINTER_BYTES_MAX = 1024;
/** Source: the Git LFS specification. */
const POINTER = /^version https:\/\/(git-lfs|hawser)\.github\.com\/spec\/v1\r?\n(ext-.*\n)*oid sha256:[0-9a-f]{64}/;
const UNNEEDED = "If the app does not need it, list it in .freecloudignore, or in .dockerignore for a container.";

type OnProgress = (percent: number, packedFiles: number) => void;

export async function pack(selection: Selection, onProgress: OnProgress, signal: AbortSignal): Promise<Blob> {
  const { files, emptySubmodules = [] } = selection;
  if (emptySubmodules[0] !== undefined) {
    throw sourceError(`cannot deploy ${emptySubmodules[0]}`, {
      detail: "It is a submodule that is not checked out.",
      hint: `Run \`git submodule update --init --recursive\` in a clone, and deploy that. ${UNNEEDED}`,
    });
  }
  const overLimit = tooLarge("the packed source is larger than the limit of 256 MiB", files);
  if (selection.isArchive && files[0]) return collect(streamOf(contentOf(files[0])), PACKED_BYTES_MAX, overLimit);
  const tar = streamOf(tarOf(selection, onProgress, signal));
  return collect(tar.pipeThrough(new CompressionStream("gzip")), PACKED_BYTES_MAX, overLimit);
}

async function* tarOf({ files, folders = [], bytes }: Selection, onProgress: OnProgress, signal: AbortSignal) {
  const total = bytes + files.length * FILE_COST_BYTES;
  let done = 0;
  yield* folders.flatMap(folderHeader);
  for (let at = 0; at < files.length; at += READ_AHEAD) {
    await nextTask();
    const batch = files.slice(at, at + READ_AHEAD);
    const contents = await Promise.all(batch.map(readIfSmall));
    for (const [index, file] of batch.entries()) {
      const small = contents[index];
      done += FILE_COST_BYTES;
      yield* fileHeader(file.path, file.size, file.entry.executable ?? (await isProgram(file, small?.[0])));
      for await (const chunk of small ?? contentOf(file)) {
        signal.throwIfAborted();
        onProgress((100 * (done += chunk.length)) / total, at + index);
        yield chunk;
      }
      if (paddingOf(file.size)) yield new Uint8Array(paddingOf(file.size));
    }
  }
  yield new Uint8Array(2 * BLOCK_BYTES);
}

/** Let the page draw and take clicks. A timer would do, but a hidden tab's timers fire only once a second. */
function nextTask(): Promise<void> {
  const { port1, port2 } = new MessageChannel();
  return new Promise((resolve) => {
    port1.onmessage = () => resolve(port1.close());
    port2.postMessage(null);
  });
}

/** Recognize a script or a Linux program by its first bytes, for a source that records no permissions. */
async function isProgram(file: SelectedFile, firstChunk: Bytes | undefined): Promise<boolean> {
  const start = binary(firstChunk?.subarray(0, 4) ?? (await bytesOf(file.entry, 4)));
  return PROGRAM_STARTS.some((each) => start.startsWith(each));
}

async function readIfSmall(file: SelectedFile): Promise<Bytes[] | undefined> {
  if (file.size > SMALL_FILE_BYTES) return undefined;
  const chunks: Bytes[] = [];
  for await (const chunk of contentOf(file)) chunks.push(chunk);
  if (file.size < POINTER_BYTES_MAX && POINTER.test(chunks.map(binary).join(""))) {
    throw sourceError(`cannot deploy ${file.path}`, {
      detail: "It is a pointer of Git LFS, and not the file itself.",
      hint: `Run \`git lfs pull\` in a clone, and deploy that. ${UNNEEDED}`,
    });
  }
  return chunks;
}

async function* contentOf(file: SelectedFile): AsyncGenerator<Bytes> {
  let size = 0;
  try {
    for await (const chunk of chunksOf(await file.entry.read())) {
      size += chunk.length;
      if (size > file.size) break;
      yield chunk;
    }
    if (size !== file.size) throw new Error("Its size is not the one that was listed.");
  } catch (error) {
    throw unreadable(file.path, error);
  }
}
