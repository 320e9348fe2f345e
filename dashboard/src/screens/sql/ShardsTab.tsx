import { Boxes, RefreshCw } from "lucide-react";
import { useState } from "react";

import { api, call } from "@/api/client";
import { useQuery } from "@/api/hooks";
import { Command } from "@/components/Command";
import { Facts } from "@/components/Page";
import { Empty, Loadable } from "@/components/states";
import { Code, Sentence } from "@/components/text";
import { Alert } from "@/components/ui/alert";
import { Badge, type Tone } from "@/components/ui/badge";
import { Button } from "@/components/ui/button";
import { Card, CardContent, CardHeader } from "@/components/ui/card";
import { Input } from "@/components/ui/input";
import { Table, TableBody, TableCell, TableHead, TableHeader, TableRow } from "@/components/ui/table";
import { command } from "@/lib/command";
import { formatBytes, formatNumber, plural } from "@/lib/format";
import type { Shard, ShardBuffer, ShardHolder } from "@sdk/schema";

const PAGE = 20;

const TONES: Record<Shard["state"] | ShardHolder["state"], Tone> = {
  ok: "success",
  buffered: "neutral",
  moving: "accent",
  draining: "accent",
  detaching: "accent",
  degraded: "warning",
  problem: "warning",
  damaged: "warning",
  unavailable: "danger",
  unreachable: "danger",
  removed: "danger",
};

const URGENCY: Record<Shard["state"], number> = { unavailable: 3, degraded: 2, moving: 1, buffered: 0, ok: 0 };

/** Show the shards and their holders. Every holder measures its rows for this, so it is not refreshed on a timer. */
export function ShardsTab() {
  const [round, setRound] = useState(0);
  const state = useQuery(`shards ${round}`, (signal) => call(api.GET("/v1/db/shards", { signal })));
  return (
    <>
      {state.data?.warnings.map((warning) => (
        <Alert key={warning} tone="warning">
          <Sentence text={warning.replace("; see `freecloud db shards`", "")} />
        </Alert>
      ))}
      <Card>
        <CardHeader title="Sharded tables" description="Measured when you open this tab or refresh it.">
          <Button variant="outline" size="sm" onClick={() => setRound(round + 1)}>
            <RefreshCw />
            Refresh
          </Button>
        </CardHeader>
        <Loadable state={state}>
          {({ buffer, shards }) =>
            buffer ? (
              <Totals shards={shards} buffer={buffer} />
            ) : (
              <Empty
                icon={Boxes}
                title="No sharded tables"
                description="Every node stores all rows of an ordinary table. A sharded table is spread over the nodes, with three copies of each row."
              >
                <Code>CREATE TABLE … WITH (shard_key = id)</Code>
              </Empty>
            )
          }
        </Loadable>
      </Card>
      {state.data?.buffer && (
        <>
          <Holders holders={state.data.holders} />
          <ShardList shards={state.data.shards} />
        </>
      )}
    </>
  );
}

function Totals({ shards, buffer }: { shards: Shard[]; buffer: ShardBuffer }) {
  const counts = new Map<Shard["state"], number>();
  for (const { state } of shards) counts.set(state, (counts.get(state) ?? 0) + 1);
  const states = [...counts].map(([state, count]) => (
    <Badge key={state} tone={TONES[state]} className="mr-1.5">
      {formatNumber(count)} {state}
    </Badge>
  ));
  const sum = (field: "rows" | "size_bytes") => shards.reduce((total, shard) => total + (shard[field] ?? 0), 0);
  const atLeast = shards.some((shard) => shard.rows === null) ? "At least " : "";
  const used = `${formatBytes(buffer.size_bytes)} of ${formatBytes(buffer.size_bytes_max)}`;
  return (
    <CardContent className="grid grid-cols-1 gap-3">
      <Facts
        items={[
          ["Shards", states],
          ["Stored", `${atLeast}${plural(sum("rows"), "row")}, ${formatBytes(sum("size_bytes"))} per copy`],
          ["Buffer", `${plural(buffer.rows, "changed row")} waiting for holders, ${used}`],
        ]}
      />
      <Command text={command("db", "shards")} />
    </CardContent>
  );
}

function Holders({ holders }: { holders: ShardHolder[] }) {
  return (
    <Card>
      <CardHeader title="Holders" />
      <Table label="Holders">
        <TableHeader>
          <TableHead>Holder</TableHead>
          <TableHead>State</TableHead>
          <TableHead>Shards</TableHead>
          <TableHead>Rows</TableHead>
          <TableHead>Size</TableHead>
          <TableHead className="max-sm:hidden">Capacity</TableHead>
        </TableHeader>
        <TableBody>
          {holders.map((holder) => (
            <TableRow key={holder.id}>
              <TableCell className="font-medium">{holder.name}</TableCell>
              <TableCell>
                <StateBadge state={holder.state} />
                {holder.detail && <p className="text-xs text-muted-foreground">{holder.detail}</p>}
              </TableCell>
              <TableCell>
                {formatNumber(holder.shards)}
                {holder.incoming > 0 && ` (+${formatNumber(holder.incoming)} incoming)`}
              </TableCell>
              <SizeCells of={holder} />
              <TableCell className="max-sm:hidden">{formatBytes(holder.capacity_bytes)}</TableCell>
            </TableRow>
          ))}
        </TableBody>
      </Table>
    </Card>
  );
}

function ShardList({ shards }: { shards: Shard[] }) {
  const [filter, setFilter] = useState("");
  const [shown, setShown] = useState(PAGE);
  const wanted = filter.trim().toLowerCase();
  const matches = shards
    .filter(
      ({ number, name, state, holders }) =>
        `${number}` === wanted ||
        (!/^\d+$/.test(wanted) && [name, state, ...holders].some((word) => word.toLowerCase().includes(wanted))),
    )
    .sort(
      (a, b) =>
        Number(!a.name) - Number(!b.name) ||
        URGENCY[b.state] - URGENCY[a.state] ||
        (b.size_bytes ?? 0) - (a.size_bytes ?? 0),
    );
  return (
    <Card>
      <CardHeader title="Shards" description="Named shards come first, then those with problems, then the largest.">
        <Input
          type="search"
          aria-label="Filter shards"
          placeholder="Shard, state or holder"
          value={filter}
          onChange={(event) => setFilter(event.target.value)}
        />
      </CardHeader>
      <Table label="Shards">
        <TableHeader>
          <TableHead>Shard</TableHead>
          <TableHead>State</TableHead>
          <TableHead>Rows</TableHead>
          <TableHead>Size</TableHead>
          <TableHead>Holders</TableHead>
        </TableHeader>
        <TableBody>
          {matches.slice(0, shown).map((shard) => (
            <TableRow key={shard.number}>
              <TableCell className="font-medium">{shard.name || shard.number}</TableCell>
              <TableCell>
                <StateBadge state={shard.state} />
              </TableCell>
              <SizeCells of={shard} />
              <TableCell className="whitespace-nowrap">
                {shard.holders.join(", ") || "–"}
                <div className="text-xs text-muted-foreground">
                  {shard.incoming.length > 0 && <p>Copying to {shard.incoming.join(", ")}</p>}
                  {shard.pinned.length > 0 && <p>Pinned to {shard.pinned.join(", ")}</p>}
                </div>
              </TableCell>
            </TableRow>
          ))}
        </TableBody>
      </Table>
      <div className="flex min-h-12 items-center justify-between border-t px-4 text-[13px] text-muted-foreground">
        Showing {formatNumber(Math.min(shown, matches.length))} of {plural(matches.length, "shard")}
        {matches.length > shown && (
          <Button variant="outline" size="sm" onClick={() => setShown(shown * 4)}>
            Show more
          </Button>
        )}
      </div>
    </Card>
  );
}

function StateBadge({ state }: { state: keyof typeof TONES }) {
  return (
    <Badge tone={TONES[state]} dot>
      {state}
    </Badge>
  );
}

function SizeCells({ of }: { of: Shard | ShardHolder }) {
  return (
    <>
      <TableCell>{of.rows === null ? "–" : formatNumber(of.rows)}</TableCell>
      <TableCell className="whitespace-nowrap">{of.size_bytes === null ? "–" : formatBytes(of.size_bytes)}</TableCell>
    </>
  );
}
