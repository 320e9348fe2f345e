import { useRef } from "react";

import { Page, TabLinks } from "@/components/Page";
import { Code } from "@/components/text";
import { Alert } from "@/components/ui/alert";
import { Card } from "@/components/ui/card";
import { MissingScope } from "@/screens/credentials/MissingScope";
import type { EditorRef } from "@/screens/sql/editor/CodeEditor";
import { Editor } from "@/screens/sql/editor/Editor";
import { InstancesTab } from "@/screens/sql/InstancesTab";
import { PostgresPanel } from "@/screens/sql/PostgresPanel";
import { RunResults } from "@/screens/sql/RunResults";
import { ShardsTab } from "@/screens/sql/ShardsTab";
import { SqlPage, TABS, useEngine } from "@/screens/sql/SqlPage";
import { setTarget, useTarget } from "@/screens/sql/store";
import { TableList } from "@/screens/sql/TableList";
import { useScope } from "@/session/session";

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
  const target = useTarget();
  const engine = useEngine(target.database);
  const catalog = { ...target, isLocal: engine.isLocal };
  const editor: EditorRef = useRef(null);
  return (
    <SqlPage verb="Query" target={target} engine={engine} onTarget={setTarget}>
      {isAllowed && engine.isLocal && (
        <Alert tone="warning" title="Statements wait for a quorum, and fail after 10 seconds">
          To read this node's copy, which may be out of date, start with{" "}
          <Code>SET freecloud.read_level = 'local';</Code>
        </Alert>
      )}
      <div className="grid grid-cols-1 items-start gap-4 lg:grid-cols-[minmax(0,1fr)_17rem]">
        <div className="flex min-w-0 flex-col gap-4 only:col-span-full">
          <Editor editor={editor} catalog={catalog} />
          {isAllowed ? (
            <RunResults editor={editor} />
          ) : (
            <Card>
              <MissingScope scope="data" purpose="list tables and run SQL" />
            </Card>
          )}
        </div>
        {(isAllowed || engine.hasPostgres) && (
          <div className="flex min-w-0 flex-col gap-4">
            {isAllowed && <TableList key={JSON.stringify(target)} catalog={catalog} />}
            {engine.hasPostgres && <PostgresPanel state={engine.postgres} />}
          </div>
        )}
      </div>
    </SqlPage>
  );
}
