import { History, Play, Square } from "lucide-react";
import { useState } from "react";

import { useQuery } from "@/api/hooks";
import { ActionButton, ActionDialog, useBlocked } from "@/components/actions";
import { Command } from "@/components/Command";
import { Badge } from "@/components/ui/badge";
import { Button } from "@/components/ui/button";
import { Card } from "@/components/ui/card";
import { DropdownMenu, DropdownMenuItem, DropdownMenuSeparator } from "@/components/ui/dropdown-menu";
import { plural } from "@/lib/format";
import { type Catalog, listNames } from "@/screens/sql/database";
import { CodeEditor, type EditorRef } from "@/screens/sql/editor/CodeEditor";
import { type Destructive, findDestructive } from "@/screens/sql/editor/destructive";
import { cancelQuery, clearHistory, openQuery, runQuery, useSql } from "@/screens/sql/store";
import { DEFAULT_DATABASE, queryCommand } from "@/screens/sql/text";
import { useCatalogChange } from "@/screens/sql/useCatalogChange";
import { useScope } from "@/session/session";

const RUN_KEYS = /Mac|iPhone|iPad/.test(navigator.userAgent) ? "⌘ Enter" : "Ctrl+Enter";
const LISTED_MAX = 10;

export function Editor({ editor, catalog }: { editor: EditorRef; catalog: Catalog }) {
  const text = useSql((state) => state.text);
  const isRunning = useSql((state) => state.run?.state === "running");
  const blocked = useBlocked("data", false);
  const [{ start, end }, setSelection] = useState({ start: 0, end: 0 });
  const [question, setQuestion] = useState<{ found: Destructive[]; run: () => void }>();
  const names = useQuery(useScope("data") ? JSON.stringify(catalog) : null, (signal) => listNames(catalog, signal));
  useCatalogChange(names.reload);
  const cli = queryCommand(end > start ? text.slice(start, end) : text, catalog);

  const run = () => {
    const state = editor.current?.state;
    if (!state || blocked || isRunning) return;
    const { from, to, empty } = state.selection.main;
    const found = findDestructive(empty ? state.sliceDoc() : state.sliceDoc(from, to));
    if (found.length > 0) setQuestion({ found, run: () => void runQuery(from, to) });
    else void runQuery(from, to);
  };
  return (
    <Card className="grid grid-cols-1 gap-3 p-4">
      <CodeEditor
        editor={editor}
        label="SQL statements"
        text={text}
        tables={names.data}
        onChange={(text) => useSql.setState({ text })}
        onSelect={(start, end) => setSelection({ start, end })}
        onRun={run}
      />
      {names.error && (
        <p className="text-[13px] text-muted-foreground">Names cannot be completed: {names.error.message}</p>
      )}
      <div className="flex flex-wrap items-center gap-2">
        <ActionButton scope="data" needsQuorum={false} busy={isRunning} disabled={!text.trim()} onClick={run}>
          {!isRunning && <Play />} {end > start ? "Run selection" : "Run"}
        </ActionButton>
        {isRunning ? (
          <Button variant="outline" onClick={cancelQuery}>
            <Square /> Cancel
          </Button>
        ) : (
          <kbd className="px-1 font-sans text-xs text-muted-foreground max-sm:hidden">{RUN_KEYS}</kbd>
        )}
        <RecentQueries />
      </div>
      <Command text={cli} />
      {question && (
        <ActionDialog
          title={`Run ${plural(question.found.length, "destructive statement")}?`}
          description={`What is removed or overwritten in the database ${catalog.database} comes back only from its history or a backup.`}
          command={cli}
          submitLabel="Run anyway"
          destructive
          perform={() => Promise.resolve(question.run())}
          onClose={() => setQuestion(undefined)}
        >
          <DestructiveList found={question.found} />
        </ActionDialog>
      )}
    </Card>
  );
}

function DestructiveList({ found }: { found: Destructive[] }) {
  return (
    <ul aria-label="Destructive statements" className="grid grid-cols-1 gap-3">
      {found.slice(0, LISTED_MAX).map(({ kind, excerpt }, index) => (
        <li key={index}>
          <Badge tone="danger">{kind}</Badge>
          <code className="mt-1 block font-mono text-xs wrap-anywhere">{excerpt}</code>
        </li>
      ))}
      {found.length > LISTED_MAX && <li className="text-muted-foreground">and {found.length - LISTED_MAX} more</li>}
    </ul>
  );
}

function RecentQueries() {
  const history = useSql((state) => state.history);
  const trigger = (
    <Button variant="outline" className="ml-auto" disabled={history.length === 0}>
      <History /> Recent
    </Button>
  );
  return (
    <DropdownMenu trigger={trigger}>
      <div className="max-h-[50dvh] w-[min(32rem,80vw)] overflow-y-auto">
        {history.map((query, index) => (
          <DropdownMenuItem key={index} onSelect={() => openQuery(query)}>
            <span className="min-w-0 flex-1 truncate font-mono text-xs">{query.sql.slice(0, 200)}</span>
            {(query.role ?? query.database) !== DEFAULT_DATABASE && (
              <span className="max-w-24 truncate text-xs text-muted-foreground">{query.role ?? query.database}</span>
            )}
          </DropdownMenuItem>
        ))}
      </div>
      <DropdownMenuSeparator />
      <DropdownMenuItem onSelect={clearHistory}>Clear recent queries</DropdownMenuItem>
    </DropdownMenu>
  );
}
