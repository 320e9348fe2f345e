import { ScrollText } from "lucide-react";
import { useState } from "react";

import { api, call } from "@/api/client";
import { useQuery } from "@/api/hooks";
import { Command } from "@/components/Command";
import { Empty, Loadable } from "@/components/states";
import { Badge, type Tone } from "@/components/ui/badge";
import { Button } from "@/components/ui/button";
import { Card, CardHeader } from "@/components/ui/card";
import { Input, Select } from "@/components/ui/input";
import { command } from "@/lib/command";
import { MissingScope } from "@/screens/credentials/MissingScope";
import { useScope } from "@/session/session";
import type { AuditEntry } from "@sdk/schema";

const PAGE = 50;
const KINDS = [
  ["", "All kinds"],
  ["change", "Changes"],
  ["sign-in", "Sign-ins"],
  ["terminal", "Terminals"],
  ["data", "Files and queries"],
];
const TONES: Record<AuditEntry["outcome"], Tone> = {
  ok: "success",
  failed: "danger",
  refused: "danger",
  started: "accent",
  unknown: "warning",
};
const CLOCK = new Intl.DateTimeFormat(undefined, { dateStyle: "medium", timeStyle: "medium", hourCycle: "h23" });

export function AuditTab() {
  const isAdmin = useScope("admin");
  return (
    <Card>
      <CardHeader title="Audit log" description="The changes, sign-ins and terminals of all nodes, newest first." />
      {isAdmin ? <AuditPages /> : <MissingScope scope="admin" purpose="read the audit log" />}
    </Card>
  );
}

function AuditPages() {
  const [typed, setTyped] = useState("");
  // `cursors` has the start of each page after the first, up to the one that is shown.
  const [view, setView] = useState({ search: "", kind: "", cursors: [] as string[] });
  const { search, kind, cursors } = view;
  const query = { search, kind, before: cursors.at(-1) ?? "", limit: PAGE };
  const state = useQuery(JSON.stringify(query), (signal) => call(api.GET("/v1/audit", { params: { query }, signal })));
  const next = state.data?.next;
  return (
    <>
      <form
        role="search"
        className="flex flex-wrap items-center gap-2 border-t px-4 py-3"
        onSubmit={(event) => {
          event.preventDefault();
          setView({ search: typed, kind, cursors: [] });
          state.reload();
        }}
      >
        <Input
          type="search"
          aria-label="Search the audit log"
          placeholder="User, token, app or address"
          className="w-40 grow sm:max-w-72"
          value={typed}
          onChange={(event) => setTyped(event.target.value)}
        />
        <Select
          aria-label="Kind"
          className="w-auto"
          value={kind}
          onChange={(event) => setView({ search: typed, kind: event.target.value, cursors: [] })}
        >
          {KINDS.map(([value, label]) => (
            <option key={value} value={value}>
              {label}
            </option>
          ))}
        </Select>
        <Button type="submit" variant="outline">
          Search
        </Button>
      </form>
      <Loadable state={state}>{(page) => <AuditList entries={page.entries} warnings={page.warnings} />}</Loadable>
      <div className="flex flex-wrap items-center gap-2 border-t p-2">
        <Command text={command("audit")} className="mr-auto" />
        <Button
          variant="outline"
          size="sm"
          disabled={cursors.length === 0}
          onClick={() => setView({ ...view, cursors: cursors.slice(0, -1) })}
        >
          Newer
        </Button>
        <Button
          variant="outline"
          size="sm"
          disabled={!next}
          onClick={() => next && setView({ ...view, cursors: [...cursors, next] })}
        >
          Older
        </Button>
      </div>
    </>
  );
}

export function AuditList({ entries, warnings }: { entries: AuditEntry[]; warnings: string[] }) {
  return (
    <>
      {warnings.map((text) => (
        <p key={text} role="status" className="border-t px-4 py-2.5 text-[13px] wrap-anywhere text-danger">
          {text}
        </p>
      ))}
      {entries.length === 0 ? (
        <Empty icon={ScrollText} title="No entry matches" />
      ) : (
        <ol aria-label="Audit log">
          {entries.map((entry) => (
            <AuditRow key={entry.id} entry={entry} />
          ))}
        </ol>
      )}
    </>
  );
}

function AuditRow({ entry }: { entry: AuditEntry }) {
  const { who, token_id, address, node, target, outcome, code, count } = entry;
  const details = Object.entries(entry.details).map(([name, text]) => `${name}: ${text}`);
  return (
    <li className="border-t px-4 py-2.5 text-[13px] wrap-anywhere">
      <p className="flex flex-wrap items-center gap-x-2 text-sm">
        <span title={entry.action}>
          {entry.summary}
          {target && ": "}
          <bdi className="font-medium">{target}</bdi>
          {count > 1 && `, ${count.toLocaleString("en-US")} times`}
        </span>
        {code === "auth.code-needed" ? (
          <Badge title={code}>asked for a code</Badge>
        ) : (
          <Badge tone={TONES[outcome]}>{code ? `${outcome} (${code})` : outcome}</Badge>
        )}
      </p>
      {details.length > 0 && <p className="mt-0.5 font-mono text-xs">{details.join("; ")}</p>}
      <p className="mt-0.5 text-muted-foreground">
        <time dateTime={entry.at} title={entry.at}>
          {CLOCK.format(new Date(entry.at))}
        </time>
        {" · "}
        <bdi className="text-foreground">{who}</bdi>
        {token_id && ` (${token_id})`}
        {address && ` from ${address}`} at {node}
      </p>
    </li>
  );
}
