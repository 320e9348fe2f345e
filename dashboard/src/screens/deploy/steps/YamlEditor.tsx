import { useEffect, useRef } from "react";

import { cn } from "@/lib/cn";
import type { Problem } from "@sdk/schema";

interface YamlEditorProps {
  text: string;
  /** The cursor moves to its line and column. */
  problem: Problem | undefined;
  onChange: (text: string) => void;
}

/** A text area with line numbers. It grows with its text, so that the numbers stay beside their lines. */
export function YamlEditor({ text, problem, onChange }: YamlEditorProps) {
  const area = useRef<HTMLTextAreaElement>(null);
  useEffect(() => {
    if (!problem?.line || !area.current) return;
    const before = area.current.value.split("\n").slice(0, problem.line - 1);
    const offset = before.reduce((sum, line) => sum + line.length + 1, (problem.column ?? 1) - 1);
    area.current.focus({ preventScroll: true });
    area.current.setSelectionRange(offset, offset);
  }, [problem]);

  const count = text.split("\n").length;
  return (
    <div className="flex overflow-hidden rounded-md border border-input font-mono text-base leading-6 shadow-xs outline-ring focus-within:outline-2 sm:text-[13px]">
      <div aria-hidden className="border-r bg-muted py-2 text-right text-muted-foreground select-none">
        {Array.from({ length: count }, (_, index) => (
          <div key={index} className={cn("px-2.5", index + 1 === problem?.line && "bg-destructive text-white")}>
            {index + 1}
          </div>
        ))}
      </div>
      <textarea
        ref={area}
        aria-label="Manifest as YAML"
        aria-invalid={!!problem?.line}
        value={text}
        rows={Math.max(count + 1, 8)}
        wrap="off"
        autoCapitalize="off"
        autoCorrect="off"
        spellCheck={false}
        onChange={(event) => onChange(event.target.value)}
        className="min-w-0 flex-1 resize-none overflow-y-hidden px-3 py-2 outline-none"
      />
    </div>
  );
}
