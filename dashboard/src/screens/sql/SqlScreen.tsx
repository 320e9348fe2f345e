import { useRef } from "react";

import { api, call } from "@/api/client";
import { useQuery } from "@/api/hooks";
import { Page, TabLinks } from "@/components/Page";
import { Code } from "@/components/text";
import { Alert } from "@/components/ui/alert";
import { Card } from "@/components/ui/card";
import { Select } from "@/components/ui/input";
import { useLive } from "@/live/topics";
import { MissingScope } from "@/screens/credentials/MissingScope";
import { listDatabases } from "@/screens/sql/database";
import { Editor } from "@/screens/sql/Editor";
import { InstancesTab } from "@/screens/sql/InstancesTab";
import { PostgresPanel } from "@/screens/sql/PostgresPanel";
import { RunResults } from "@/screens/sql/RunResults";
import { ShardsTab } from "@/screens/sql/ShardsTab";
import { useSql } from "@/screens/sql/store";
import { TableList } from "@/screens/sql/TableList";
import { useCatalogChange } from "@/screens/sql/useCatalogChange";
import { useScope } from "@/session/session";

const POSTGRES_REFRESH_MS = 5000;

const TABS = [
  { label: "Query", href: "/sql" },
  { label: "Shards", href: "/sql/shards" },
  { label: "Attached servers", href: "/sql/instances" },
];

export function ShardsScreen() {
  return (
    <Page title="SQL" description="See where the rows of sharded tables are stored.">
      <TabLinks label="SQL" tabs={TABS} />
      {useScope("data") ? (
        <ShardsTab />
      ) : (
        <Card>
          <MissingScope scope="data" purpose="see the shards" />
        </Card>
      )}
    </Page>
  );
}

export function InstancesScreen() {
  return (
    <Page title="SQL" description="See the external servers that serve a database or hold shards.">
      <TabLinks label="SQL" tabs={TABS} />
      {useScope("admin") ? (
        <InstancesTab />
      ) : (
        <Card>
          <MissingScope scope="admin" purpose="see attached servers" />
        </Card>
      )}
    </Page>
  );
}

export function SqlScreen() {
  const isAllowed = useScope("data");
  const status = useLive("status").data;
  const database = useSql((state) => state.database);
  const postgres = useQuery(
    status?.postgres ? "postgres" : null,
    (signal) => call(api.GET("/v1/db/postgres", { signal })),
    { refreshMs: POSTGRES_REFRESH_MS },
  );
  const isManaged = postgres.data?.databases.includes(database);
  const lacksQuorum = status?.quorum.has_quorum === false;
  const isLocal = lacksQuorum && !isManaged;
  const editor = useRef<HTMLTextAreaElement>(null);
  return (
    <Page
      title="SQL"
      description={
        isManaged
          ? "Query a database on the mesh's PostgreSQL server as its owner."
          : "Query the mesh's PostgreSQL-compatible database as its superuser."
      }
      actions={isAllowed && <DatabaseChooser isLocal={lacksQuorum} managed={postgres.data?.databases ?? []} />}
    >
      <TabLinks label="SQL" tabs={TABS} />
      {isAllowed && isLocal && (
        <Alert tone="warning" title="Statements wait for a quorum, and fail after 10 seconds">
          To read this node's copy, which may be out of date, start with{" "}
          <Code>SET freecloud.read_level = 'local';</Code>
        </Alert>
      )}
      <div className="grid grid-cols-1 items-start gap-4 lg:grid-cols-[minmax(0,1fr)_17rem]">
        <div className="flex min-w-0 flex-col gap-4 only:col-span-full">
          <Editor editor={editor} />
          {isAllowed ? (
            <RunResults editor={editor} />
          ) : (
            <Card>
              <MissingScope scope="data" purpose="list tables and run SQL" />
            </Card>
          )}
        </div>
        {(isAllowed || status?.postgres) && (
          <div className="flex min-w-0 flex-col gap-4">
            {isAllowed && <TableList key={database} catalog={{ database, isLocal }} />}
            {status?.postgres && <PostgresPanel state={postgres} />}
          </div>
        )}
      </div>
    </Page>
  );
}

/** Choose among several databases. The table list shows the error if the catalog cannot be read. */
function DatabaseChooser({ isLocal, managed }: { isLocal: boolean; managed: string[] }) {
  const database = useSql((state) => state.database);
  const databases = useQuery(`databases ${isLocal}`, (signal) => listDatabases(isLocal, signal));
  useCatalogChange(databases.reload);
  const names = [...new Set([...(databases.data ?? []), ...managed, database])];
  if (names.length < 2) return null;
  return (
    <label className="flex items-center gap-2 text-muted-foreground">
      Database
      <Select
        value={database}
        className="w-44 text-foreground"
        onChange={(event) => useSql.setState({ database: event.target.value })}
      >
        {names.map((name) => (
          <option key={name} value={name}>
            {name}
          </option>
        ))}
      </Select>
    </label>
  );
}
