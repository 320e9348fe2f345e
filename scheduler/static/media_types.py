"""Content types by file extension. The table is built in so that every replica answers alike on any host."""

from __future__ import annotations

import posixpath

HTML = "text/html; charset=utf-8"
PLAIN = "text/plain; charset=utf-8"
BINARY = "application/octet-stream"

_COMPRESSIBLE = {
    HTML: "html htm",
    PLAIN: "txt text log asc",
    "text/css; charset=utf-8": "css",
    "text/javascript; charset=utf-8": "js mjs cjs",
    "text/csv; charset=utf-8": "csv",
    "text/tab-separated-values; charset=utf-8": "tsv",
    "text/markdown; charset=utf-8": "md markdown",
    "text/calendar; charset=utf-8": "ics",
    "text/vcard; charset=utf-8": "vcf",
    "text/vtt; charset=utf-8": "vtt",
    "application/json": "json map",
    "application/ld+json": "jsonld",
    "application/geo+json": "geojson",
    "application/manifest+json": "webmanifest",
    "application/xml": "xml xsd",
    "application/xslt+xml": "xsl xslt",
    "application/xhtml+xml": "xhtml",
    "application/rss+xml": "rss",
    "application/atom+xml": "atom",
    "application/dash+xml": "mpd",
    "application/yaml": "yaml yml",
    "application/toml": "toml",
    "application/wasm": "wasm",
    "application/rtf": "rtf",
    "application/vnd.apple.mpegurl": "m3u8",
    "application/vnd.ms-fontobject": "eot",
    "image/svg+xml": "svg",
    "image/x-icon": "ico cur",
    "image/bmp": "bmp",
    "font/ttf": "ttf",
    "font/otf": "otf",
    "model/gltf+json": "gltf",
}

_INCOMPRESSIBLE = {
    BINARY: "bin",
    "image/png": "png",
    "image/apng": "apng",
    "image/jpeg": "jpg jpeg jfif",
    "image/gif": "gif",
    "image/webp": "webp",
    "image/avif": "avif",
    "image/heic": "heic",
    "image/jxl": "jxl",
    "image/tiff": "tif tiff",
    "font/woff": "woff",
    "font/woff2": "woff2",
    "audio/mpeg": "mp3",
    "audio/mp4": "m4a",
    "audio/aac": "aac",
    "audio/ogg": "ogg oga opus",
    "audio/wav": "wav",
    "audio/flac": "flac",
    "audio/webm": "weba",
    "video/mp4": "mp4 m4v",
    "video/iso.segment": "m4s",
    "video/mp2t": "ts",
    "video/webm": "webm",
    "video/ogg": "ogv",
    "video/quicktime": "mov",
    "video/x-matroska": "mkv",
    "model/gltf-binary": "glb",
    "application/pdf": "pdf",
    "application/epub+zip": "epub",
    "application/zip": "zip",
    "application/gzip": "gz tgz",
    "application/x-tar": "tar",
    "application/x-xz": "xz",
    "application/x-bzip2": "bz2",
    "application/zstd": "zst",
    "application/x-7z-compressed": "7z",
    "application/vnd.android.package-archive": "apk",
    "application/vnd.openxmlformats-officedocument.wordprocessingml.document": "docx",
    "application/vnd.openxmlformats-officedocument.spreadsheetml.sheet": "xlsx",
    "application/vnd.openxmlformats-officedocument.presentationml.presentation": "pptx",
}

_BY_EXTENSION = {
    f".{extension}": media_type
    for table in (_COMPRESSIBLE, _INCOMPRESSIBLE)
    for media_type, extensions in table.items()
    for extension in extensions.split()
}


def extension_of(path: str) -> str:
    return posixpath.splitext(path)[1].lower()


def known_type(path: str) -> str | None:
    """Return the content type of the path's extension, or None if the table does not have it."""
    return _BY_EXTENSION.get(extension_of(path))


def content_type(path: str) -> str:
    """Return the content type of a file, given its path below the root."""
    if posixpath.basename(path) == "apple-app-site-association":
        return "application/json"
    return known_type(path) or (PLAIN if path.startswith(".well-known/") else BINARY)


def is_compressible(media_type: str) -> bool:
    return media_type in _COMPRESSIBLE
