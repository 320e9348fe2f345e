import "@xterm/xterm/css/xterm.css";

import { FitAddon } from "@xterm/addon-fit";
import { Terminal } from "@xterm/xterm";
import { useEffect, useRef } from "react";
import { toast } from "sonner";

import { type ApiError, asApiError } from "@/api/errors";
import { ExecSession } from "@/screens/apps/terminal/session";

const SHELL = ["sh", "-c", "command -v bash >/dev/null && exec bash; exec sh"];
const RESIZE_DELAY_MS = 200;
const BACKGROUND = "#0e0f13";

export type Progress = { phase: "starting" | "open" } | { phase: "ended"; reason?: string; error?: ApiError };

export interface Target {
  origin: string;
  app: string;
  replica: string;
  /** Ends the shell, and leaves its output on the screen. */
  signal: AbortSignal;
}

interface Props {
  target: Target;
  /** Announces the output. It is optional, because xterm.js then ignores text from an emoji picker or dictation. */
  forScreenReader: boolean;
  /** Must keep its identity, because a new one starts a new shell. */
  onProgress: (progress: Progress) => void;
}

/** A shell on a replica. It ends when this is unmounted. */
export function TerminalView({ target, forScreenReader, onProgress }: Props) {
  const element = useRef<HTMLDivElement>(null);
  const shown = useRef<Terminal>(undefined);
  useEffect(() => {
    const terminal = new Terminal({
      fontFamily: "ui-monospace, monospace",
      fontSize: 13,
      scrollback: 5000,
      minimumContrastRatio: 4.5,
      theme: { background: BACKGROUND, foreground: "#ececf1" },
    });
    shown.current = terminal;
    const fit = new FitAddon();
    terminal.loadAddon(fit);
    terminal.open(element.current!);
    terminal.attachCustomKeyEventHandler((event) => !isForBrowser(event, terminal.hasSelection()));
    fit.fit();
    let resizing: ReturnType<typeof setTimeout> | undefined;
    // A shell redraws its prompt at every new size, and erases output if the sizes come too fast.
    const observer = new ResizeObserver(() => {
      clearTimeout(resizing);
      resizing = setTimeout(() => fit.fit(), RESIZE_DELAY_MS);
    });
    observer.observe(element.current!);

    const session = new ExecSession(terminal, () => onProgress({ phase: "open" }));
    const input = (bytes: Uint8Array) => session.input(bytes) || toast.error("The terminal is not reading its input.");
    terminal.onData((text) => input(new TextEncoder().encode(text)));
    terminal.onBinary((text) => input(Uint8Array.from(text, (character) => character.charCodeAt(0))));
    terminal.onResize(() => session.resize());
    terminal.focus();

    const unmounted = new AbortController();
    const end = (more: { reason?: string; error?: ApiError }) => {
      if (unmounted.signal.aborted) return;
      terminal.options.disableStdin = true;
      onProgress({ phase: "ended", ...(!target.signal.aborted && more) });
    };
    session
      .run(target.origin, target.app, target.replica, SHELL, AbortSignal.any([target.signal, unmounted.signal]))
      .then(
        (reason) => end({ reason }),
        (error: unknown) => end({ error: asApiError(error) }),
      );
    return () => {
      unmounted.abort();
      observer.disconnect();
      clearTimeout(resizing);
      terminal.dispose();
    };
  }, [target, onProgress]);
  useEffect(() => {
    if (shown.current) shown.current.options.screenReaderMode = forScreenReader;
  }, [target, forScreenReader]);

  return (
    <div className="rounded-lg p-2" style={{ background: BACKGROUND }}>
      <div ref={element} data-terminal className="h-[60dvh] min-h-64 overflow-hidden" />
    </div>
  );
}

/** Leave Shift+Tab to the browser, so that the keyboard can get out, and the keys for copying and pasting. */
function isForBrowser(event: KeyboardEvent, hasSelection: boolean): boolean {
  if (event.key === "Tab") return event.shiftKey;
  if (!event.ctrlKey || event.altKey || navigator.userAgent.includes("Mac OS")) return false;
  return event.code === "KeyV" || (event.code === "KeyC" && hasSelection);
}
