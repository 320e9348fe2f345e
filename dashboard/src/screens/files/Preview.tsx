import { useState } from "react";

import { useQuery } from "@/api/hooks";
import { Loadable } from "@/components/states";
import { formatBytes } from "@/lib/format";
import { loadPreview, TEXT_BYTES_MAX } from "@/screens/files/previews";
import type { StoredObject } from "@sdk/schema";

/** Show a file's content. HTML appears as its source, and an SVG in an `img`, where it runs no script. */
export function Preview({ bucket, object }: { bucket: string; object: StoredObject }) {
  const state = useQuery(object.etag, (signal) => loadPreview(bucket, object, signal));
  const [isBroken, setBroken] = useState(false);
  return (
    <Loadable state={state}>
      {(preview) => {
        if (preview.kind === "none") return <NoPreview why={preview.why} />;
        if (isBroken) return <NoPreview why="The browser cannot display this image." />;
        if (preview.kind === "image") {
          return (
            <div className="flex justify-center rounded-lg border bg-muted p-3">
              <img
                src={preview.url}
                alt={`Preview of ${object.key}`}
                className="max-h-[45vh] max-w-full object-contain"
                onError={() => setBroken(true)}
              />
            </div>
          );
        }
        return (
          <div className="grid grid-cols-1 gap-1.5">
            <pre
              role="region"
              aria-label="Preview"
              tabIndex={0}
              className="max-h-[45vh] overflow-auto rounded-lg border bg-muted p-3 font-mono text-xs leading-5 wrap-anywhere whitespace-pre-wrap"
            >
              {preview.text}
            </pre>
            {preview.isCut && (
              <p className="text-[13px] text-muted-foreground">The preview ends after {formatBytes(TEXT_BYTES_MAX)}.</p>
            )}
          </div>
        );
      }}
    </Loadable>
  );
}

function NoPreview({ why }: { why: string }) {
  return <p className="rounded-lg border border-dashed px-3 py-6 text-center text-muted-foreground">{why}</p>;
}
