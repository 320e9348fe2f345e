import { expect, test } from "vitest";

import { decodeText, imageType } from "@/screens/files/previews";

const decode = (bytes: number[], isCut = false) => decodeText(new Uint8Array(bytes), isCut);

test("text is decoded as editors save it", () => {
  expect(decode([0xef, 0xbb, 0xbf, 0xc3, 0xbc, 13, 10])).toBe("ü\r\n");
  expect(decode([0xff, 0xfe, 0xfc, 0])).toBe("ü");
  expect(decode([0xfe, 0xff, 0, 0xfc])).toBe("ü");
  expect(decode([0x66, 0xfc, 0x72])).toBe("für");
});

test("a character that the cut splits is left out", () => {
  expect(decode([0xc3, 0xbc, 0xc3], true)).toBe("ü");
});

test("binary data is not text", () => {
  expect(decode([0x50, 0x4b, 3, 4])).toBeUndefined();
  expect(decode([0x61, 0, 0x62])).toBeUndefined();
});

test("an image is known by its stored type, or else by its name", () => {
  expect(imageType({ key: "avatar", content_type: "Image/PNG; x=1" })).toBe("image/png");
  expect(imageType({ key: "a.JPG", content_type: "application/octet-stream" })).toBe("image/jpeg");
  expect(imageType({ key: "a.png", content_type: "text/html" })).toBeUndefined();
  expect(imageType({ key: "a.constructor", content_type: "" })).toBeUndefined();
});
