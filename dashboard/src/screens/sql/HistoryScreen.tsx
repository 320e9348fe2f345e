/** The points of the built-in databases' history, and the tables that can be restored from them. */

import { History, Save } from "lucide-react";
import { useState } from "react";

import { api, call, lines } from "@/api/client";
import { localError } from "@/api/errors";
import { useAction, useQuery } from "@/api/hooks";
import { ActionButton } from "@/components/actions";
import { Command } from "@/components/Command";
import { Page, TabLinks } from "@/components/Page";
import { Empty, Loadable, ProblemAlert } from "@/components/states";
import { Sentence, Sentences, Time } from "@/components/text";
import { Alert } from "@/components/ui/alert";
import { Badge } from "@/components/ui/badge";
import { Button } from "@/components/ui/button";
import { Card, CardHeader } from "@/components/ui/card";
import { Input } from "@/components/ui/input";
import { Table, TableBody, TableCell, TableHead, TableHeader, TableRow } from "@/components/ui/table";
import { command } from "@/lib/command";
import { formatBytes, formatNumber, plural } from "@/lib/format";
import { MissingScope } from "@/screens/credentials/MissingScope";
import { TABS } from "@/screens/sql/SqlPage";
import { refreshCatalog } from "@/screens/sql/store";
import { useScope } from "@/session/session";
import type { HistoryPoint, HistoryRestoreStep, HistoryTable, RestoredTables } from "@sdk/schema";

const ROWS_SHOWN = 100;
const MAIN_DATABASE = "freecloud";

export function HistoryScreen() {
  return (
    <Page title="SQL" description="Bring a table back from the past week of the built-in databases.">
      <TabLinks label="SQL" tabs={TABS} />
      {useScope("data") ? (
        <HistoryTab />
      ) : (
        <Card>
          <MissingScope scope="data" purpose="see the history" />
        </Card>
      )}
    </Page>
  );
}

interface Outcome {
  table: HistoryTable;
  progress?: string;
  warnings: string[];
  restored?: RestoredTables;
}

function HistoryTab() {
  const [point, setPoint] = useState<string>();
  const [outcome, setOutcome] = useState<Outcome>();
  const points = useQuery("points", (signal) => call(api.GET("/v1/db/history", { signal })));
  const tables = useQuery(`tables ${point}`, (signal) =>
    call(api.GET("/v1/db/history/tables", { params: { query: { point } }, signal })),
  );
  const save = useAction(async () => {
    await call(api.POST("/v1/db/history", { body: {} }));
    points.reload();
    tables.reload();
  });
  const restore = useAction(async (table: HistoryTable) => {
    await restoreTable(table, point, setOutcome);
    refreshCatalog();
    tables.reload();
  });
  const error = restore.error ?? save.error;
  return (
    <>
      {points.data?.problem && (
        <Alert tone="warning" title="The history is failing">
          <Sentence text={points.data.problem} />
        </Alert>
      )}
      {error && <ProblemAlert error={error} />}
      {outcome && !restore.error && <OutcomeAlert outcome={outcome} />}
      <Card>
        <CardHeader
          title={point ? `Tables in point ${point}` : "Tables"}
          description="A dropped table comes back under its name. Any other gets a copy beside it, and is not changed."
        >
          {point && (
            <Button variant="outline" size="sm" onClick={() => setPoint(undefined)}>
              Show all points
            </Button>
          )}
        </CardHeader>
        <Loadable state={tables}>
          {(answer) => (
            <Tables
              tables={answer.tables}
              running={restore.busy ? outcome?.table : undefined}
              onRestore={(table) => void restore.run(table)}
            />
          )}
        </Loadable>
      </Card>
      <Card>
        <CardHeader title="Points" description="Saved while the databases change, and before migrations and drops.">
          <ActionButton scope="data" variant="outline" size="sm" busy={save.busy} onClick={() => void save.run()}>
            <Save /> Save a point
          </ActionButton>
        </CardHeader>
        <Loadable state={points}>{(answer) => <Points points={answer.points} onChoose={setPoint} />}</Loadable>
      </Card>
    </>
  );
}

/** Restore from a point, or without one from the newest in which the table is not as it is now. */
async function restoreTable(table: HistoryTable, point: string | undefined, report: (outcome: Outcome) => void) {
  let outcome: Outcome = { table, warnings: [] };
  report(outcome);
  const body = { table: table.table, database: table.database, point };
  const steps = lines<HistoryRestoreStep>(api.POST("/v1/db/history/restore", { body, parseAs: "stream" }));
  for await (const { progress, warning, restored } of steps) {
    const warnings = warning ? [...outcome.warnings, warning] : outcome.warnings;
    outcome = { table, warnings, progress: progress ?? outcome.progress, restored: restored ?? undefined };
    report(outcome);
  }
  if (!outcome.restored) throw localError("interrupted", "the response ended early");
}

function OutcomeAlert({ outcome: { table, progress, warnings, restored } }: { outcome: Outcome }) {
  if (!restored)
    return (
      <Alert tone="accent" title={`Restoring ${table.table}`}>
        {progress}
      </Alert>
    );
  const names = restored.tables.join(", ");
  const title = restored.copy_of ? `Restored ${restored.copy_of} as ${names}` : `Restored ${names}`;
  return (
    <Alert tone={warnings.length > 0 ? "warning" : "success"} title={title}>
      <p>
        {plural(restored.rows, "row")} from point {restored.point}, <Time at={restored.at} />.
      </p>
      <Sentences texts={warnings} />
    </Alert>
  );
}

interface TablesProps {
  tables: HistoryTable[];
  running: HistoryTable | undefined;
  onRestore: (table: HistoryTable) => void;
}

function Tables({ tables, running, onRestore }: TablesProps) {
  const [filter, setFilter] = useState("");
  if (tables.length === 0) {
    const description = "The first point is saved a minute after the first table is created.";
    return <Empty icon={History} title="No tables in the history" description={description} />;
  }
  const matching = tables
    .filter((each) => `${each.database} ${each.table}`.toLowerCase().includes(filter.toLowerCase()))
    .toSorted((one, other) => Number(other.dropped) - Number(one.dropped));
  return (
    <>
      <div className="p-2">
        <Input
          type="search"
          aria-label="Filter tables"
          placeholder="Filter tables"
          value={filter}
          onChange={(event) => setFilter(event.target.value)}
        />
      </div>
      <Table label="Tables in the history">
        <TableHeader>
          <TableHead>Table</TableHead>
          <TableHead>Rows</TableHead>
          <TableHead>Saved</TableHead>
          <TableHead>
            <span className="sr-only">Actions</span>
          </TableHead>
        </TableHeader>
        <TableBody>
          {matching.slice(0, ROWS_SHOWN).map((each) => (
            <TableRow key={`${each.database} ${each.table}`}>
              <TableCell className="font-medium wrap-anywhere">
                {each.table} {each.database !== MAIN_DATABASE && <Badge>{each.database}</Badge>}{" "}
                {each.dropped && <Badge tone="warning">dropped</Badge>}
              </TableCell>
              <TableCell>{formatNumber(each.rows)}</TableCell>
              <TableCell>
                <Time at={each.at} />
              </TableCell>
              <TableCell className="text-right">
                <ActionButton
                  scope="data"
                  variant="outline"
                  size="sm"
                  busy={each === running}
                  blockedBy={running && "Another table is being restored."}
                  onClick={() => onRestore(each)}
                >
                  {each.dropped ? "Restore" : "Restore a copy"}
                </ActionButton>
              </TableCell>
            </TableRow>
          ))}
        </TableBody>
      </Table>
      {matching.length > ROWS_SHOWN && (
        <p className="p-2 text-sm text-muted-foreground">
          The first {ROWS_SHOWN} of {formatNumber(matching.length)} tables are shown. Filter to find the others.
        </p>
      )}
      <Command text={command("db", "history", "restore", "TABLE")} className="m-2" />
    </>
  );
}

function Points({ points, onChoose }: { points: HistoryPoint[]; onChoose: (id: string) => void }) {
  if (points.length === 0) return <Empty icon={History} title="No points yet" />;
  return (
    <>
      <Table label="Points">
        <TableHeader>
          <TableHead>Point</TableHead>
          <TableHead>Saved</TableHead>
          <TableHead>Reason</TableHead>
          <TableHead>Added</TableHead>
          <TableHead>Contents</TableHead>
        </TableHeader>
        <TableBody>
          {points.map((each) => (
            <TableRow key={each.id}>
              <TableCell className="font-medium">{each.id}</TableCell>
              <TableCell>
                <Time at={each.at} />
              </TableCell>
              <TableCell className="wrap-anywhere">{each.reason}</TableCell>
              <TableCell>{formatBytes(each.added_bytes)}</TableCell>
              <TableCell>
                <Button
                  variant="outline"
                  size="sm"
                  onClick={() => {
                    onChoose(each.id);
                    window.scrollTo({ top: 0 });
                  }}
                >
                  {plural(each.tables, "table")}
                </Button>
              </TableCell>
            </TableRow>
          ))}
        </TableBody>
      </Table>
      <Command text={command("db", "history")} className="m-2" />
    </>
  );
}
