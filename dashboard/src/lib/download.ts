/** Save a file that the page produced. The type keeps the browser from rendering it under the page's origin. */
export function saveFile(fileName: string, parts: BlobPart[]): void {
  const url = URL.createObjectURL(new Blob(parts, { type: "application/octet-stream" }));
  Object.assign(document.createElement("a"), { href: url, download: fileName }).click();
  setTimeout(() => URL.revokeObjectURL(url), 10_000);
}

export function saveText(fileName: string, text: string): void {
  saveFile(fileName, [text]);
}
