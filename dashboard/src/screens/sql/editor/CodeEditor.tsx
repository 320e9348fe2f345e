import { acceptCompletion, autocompletion, closeCompletion } from "@codemirror/autocomplete";
import { defaultKeymap, history, historyKeymap } from "@codemirror/commands";
import { bracketMatching, HighlightStyle, syntaxHighlighting } from "@codemirror/language";
import { Compartment, EditorState } from "@codemirror/state";
import { EditorView, keymap, lineNumbers, placeholder } from "@codemirror/view";
import { tags } from "@lezer/highlight";
import { type RefObject, useEffect, useRef } from "react";

import type { NamedTable } from "@/screens/sql/database";
import { sqlLanguage } from "@/screens/sql/editor/completion";

export type EditorRef = RefObject<EditorView | null>;

const color = (name: string) => `var(--color-${name})`;
const MARKED = "var(--color-accent-soft)";

// The page's colors follow its theme, so one style serves both.
const HIGHLIGHT = HighlightStyle.define([
  { tag: [tags.keyword, tags.typeName], color: color("accent") },
  { tag: tags.string, color: color("success") },
  { tag: [tags.number, tags.bool, tags.null], color: color("warning") },
  { tag: tags.comment, color: color("muted-foreground"), fontStyle: "italic" },
]);

const THEME = EditorView.theme({
  "&": { maxHeight: "50dvh", border: `1px solid ${color("input")}`, borderRadius: "6px" },
  "&.cm-focused": { outline: `2px solid ${color("ring")}` },
  ".cm-scroller": { overflow: "auto", fontFamily: "var(--font-mono)", lineHeight: "1.6", borderRadius: "5px" },
  ".cm-content, .cm-gutter": { minHeight: "7rem" },
  ".cm-content": { padding: "8px 0", caretColor: color("foreground") },
  ".cm-line": { padding: "0 10px" },
  ".cm-gutters": { backgroundColor: color("muted"), color: color("muted-foreground"), border: "none" },
  ".cm-lineNumbers .cm-gutterElement": { padding: "0 8px" },
  ".cm-placeholder": { color: color("muted-foreground") },
  "&.cm-focused .cm-matchingBracket": { backgroundColor: MARKED },
  ".cm-tooltip": {
    backgroundColor: color("card"),
    border: `1px solid ${color("input")}`,
    borderRadius: "6px",
    overflow: "hidden",
  },
  ".cm-tooltip.cm-tooltip-autocomplete > ul": { fontFamily: "var(--font-mono)", maxHeight: "14em" },
  ".cm-tooltip.cm-tooltip-autocomplete > ul > li": { padding: "4px 10px" },
  ".cm-tooltip-autocomplete ul li[aria-selected]": { background: MARKED, color: color("accent") },
  ".cm-completionDetail": { color: color("muted-foreground"), fontStyle: "normal", marginLeft: "1em" },
  ".cm-completionMatchedText": { textDecoration: "none", fontWeight: "700" },
});

const language = new Compartment();

interface CodeEditorProps {
  editor: EditorRef;
  label: string;
  text: string;
  /** The names to complete. */
  tables: NamedTable[] | undefined;
  onChange: (text: string) => void;
  onSelect: (start: number, end: number) => void;
  /** Called for Ctrl+Enter. */
  onRun: () => void;
}

/** A SQL editor. Tab accepts a completion, and otherwise moves the focus on. */
export function CodeEditor(props: CodeEditorProps) {
  const { editor, text, tables } = props;
  const parent = useRef<HTMLDivElement>(null);
  const latest = useRef(props);
  useEffect(() => {
    latest.current = props;
  });

  useEffect(() => {
    const view = new EditorView({ parent: parent.current ?? undefined, state: createState(latest) });
    editor.current = view;
    return () => {
      editor.current = null;
      view.destroy();
    };
  }, [editor]);

  useEffect(() => {
    const view = editor.current;
    if (!view || view.state.doc.toString() === text) return;
    view.dispatch({ changes: { from: 0, to: view.state.doc.length, insert: text }, selection: { anchor: 0 } });
  }, [editor, text]);

  useEffect(() => {
    if (tables) editor.current?.dispatch({ effects: language.reconfigure(sqlLanguage(tables)) });
  }, [editor, tables]);

  // Phones zoom in on a focused field whose text is smaller than 16 px.
  return <div ref={parent} className="relative z-15 text-base sm:text-[13px]" />;
}

function createState(props: { readonly current: CodeEditorProps }): EditorState {
  const runKeys = (view: EditorView, event: KeyboardEvent) => {
    if (event.key !== "Enter" || !(event.ctrlKey || event.metaKey)) return false;
    closeCompletion(view);
    if (!event.repeat) props.current.onRun();
    return true;
  };
  const editing = defaultKeymap.filter(({ key }) => key !== "Mod-Enter");
  return EditorState.create({
    doc: props.current.text,
    extensions: [
      keymap.of([{ any: runKeys }, { key: "Tab", run: acceptCompletion }, ...editing, ...historyKeymap]),
      language.of(sqlLanguage([])),
      autocompletion({ icons: false }),
      history(),
      lineNumbers(),
      bracketMatching(),
      placeholder("SELECT now();"),
      syntaxHighlighting(HIGHLIGHT),
      THEME,
      EditorView.lineWrapping,
      EditorView.contentAttributes.of({ "aria-label": props.current.label, tabindex: "0" }),
      EditorView.updateListener.of(({ state, docChanged, selectionSet }) => {
        if (docChanged) props.current.onChange(state.doc.toString());
        if (docChanged || selectionSet) props.current.onSelect(state.selection.main.from, state.selection.main.to);
      }),
    ],
  });
}
