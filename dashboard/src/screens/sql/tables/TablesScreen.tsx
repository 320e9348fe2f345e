import { ArrowLeft, Table2 } from "lucide-react";
import { useEffect } from "react";
import { Link } from "wouter";

import { Empty } from "@/components/states";
import { Alert } from "@/components/ui/alert";
import { Card } from "@/components/ui/card";
import { cn } from "@/lib/cn";
import { MissingScope } from "@/screens/credentials/MissingScope";
import { SqlPage, useEngine } from "@/screens/sql/SqlPage";
import { setTarget, useTarget } from "@/screens/sql/store";
import { TableList } from "@/screens/sql/TableList";
import { TableBrowser } from "@/screens/sql/tables/TableBrowser";
import { tablesRoute } from "@/screens/sql/text";
import { useScope } from "@/session/session";
import { navigate, useRouteQuery } from "@/shell/route";

export function TablesScreen() {
  const isAllowed = useScope("data");
  const query = useRouteQuery();
  const chosen = useTarget();
  // A link names its database and role, so that a reload opens the same table. The Query tab then follows it.
  const database = query.get("database") ?? chosen.database;
  const role = query.has("database") ? (query.get("role") ?? undefined) : chosen.role;
  useEffect(() => setTarget({ database, role }), [database, role]);

  const target = { database, role };
  const engine = useEngine(database);
  const [schema, name] = [query.get("schema") ?? "public", query.get("table")];
  return (
    <SqlPage verb="Browse and edit" target={target} engine={engine} onTarget={(next) => navigate(tablesRoute(next))}>
      {isAllowed && engine.isLocal && (
        <Alert tone="warning" title="Rows cannot be shown without a quorum">
          The Query tab can read this node's copy, which may be out of date.
        </Alert>
      )}
      {isAllowed ? (
        <div className="grid grid-cols-1 items-start gap-4 lg:grid-cols-[15rem_minmax(0,1fr)]">
          <div className={cn(name !== null && "max-lg:hidden")}>
            <TableList
              key={JSON.stringify(target)}
              catalog={{ ...target, isLocal: engine.isLocal }}
              links={{ current: name === null ? undefined : { schema, name } }}
            />
          </div>
          {name === null ? (
            <Card className="max-lg:hidden">
              <Empty
                icon={Table2}
                title="Choose a table"
                description="Its rows appear here, to sort, filter and edit."
              />
            </Card>
          ) : (
            <div className="grid grid-cols-1 gap-3">
              <Link href={tablesRoute(target)} className="link flex items-center gap-1 lg:hidden">
                <ArrowLeft className="size-4" aria-hidden /> All tables
              </Link>
              <TableBrowser key={JSON.stringify([target, schema, name])} schema={schema} name={name} target={target} />
            </div>
          )}
        </div>
      ) : (
        <Card>
          <MissingScope scope="data" purpose="browse and edit tables" />
        </Card>
      )}
    </SqlPage>
  );
}
