/** The media types of common files, which a browser needs to show an object. */

const SUBTYPES = {
  text: "css csv html htm:html js:javascript mjs:javascript md:markdown txt:plain xml",
  image: "avif gif ico:vnd.microsoft.icon jpeg jpg:jpeg png svg:svg+xml webp",
  application: "json pdf wasm zip",
  audio: "mp3:mpeg ogg wav",
  video: "mp4 webm",
  font: "otf ttf woff woff2",
};

/** Guess a type from a key's extension. */
export function contentTypeOf(key: string): string | undefined {
  for (const [type, entries] of Object.entries(SUBTYPES)) {
    for (const [extension, subtype = extension] of entries.split(" ").map((entry) => entry.split(":"))) {
      if (key.toLowerCase().endsWith(`.${extension}`)) return `${type}/${subtype}`;
    }
  }
  return undefined;
}
