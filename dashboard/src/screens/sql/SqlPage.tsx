/** The frame of the Query and Tables tabs: the choice of database and role, and the actions on them. */

import { Plug, Upload } from "lucide-react";
import { type ReactNode, useState } from "react";

import { api, call } from "@/api/client";
import { useQuery } from "@/api/hooks";
import { ActionButton } from "@/components/actions";
import { Page, TabLinks } from "@/components/Page";
import { ProblemAlert } from "@/components/states";
import { Select } from "@/components/ui/input";
import { useLive } from "@/live/topics";
import { ConnectDialog } from "@/screens/sql/ConnectDialog";
import { listDatabases } from "@/screens/sql/database";
import { ImportDialog } from "@/screens/sql/ImportDialog";
import type { Target } from "@/screens/sql/text";
import { useCatalogChange } from "@/screens/sql/useCatalogChange";
import { useScope } from "@/session/session";
import type { AppLogin } from "@sdk/schema";

const REFRESH_MS = 5000;

export const TABS = [
  { label: "Query", href: "/sql" },
  { label: "Tables", href: "/sql/tables" },
  { label: "History", href: "/sql/history" },
  { label: "Shards", href: "/sql/shards" },
  { label: "Attached servers", href: "/sql/instances" },
];

/** Find out which engine has a database, and whether only this node's copy of it can be read. */
export function useEngine(database: string) {
  const status = useLive("status").data;
  const hasPostgres = !!status?.postgres;
  const postgres = useQuery(hasPostgres ? "postgres" : null, (signal) => call(api.GET("/v1/db/postgres", { signal })), {
    refreshMs: REFRESH_MS,
  });
  const isManaged = !!postgres.data?.databases.includes(database);
  const lacksQuorum = status?.quorum.has_quorum === false;
  return { hasPostgres, postgres, isManaged, lacksQuorum, isLocal: lacksQuorum && !isManaged };
}

type Engine = ReturnType<typeof useEngine>;

interface ChooserProps {
  target: Target;
  engine: Engine;
  onTarget: (target: Target) => void;
}

export function SqlPage({ verb, children, ...choice }: ChooserProps & { verb: string; children: ReactNode }) {
  const { target, engine } = choice;
  const isAllowed = useScope("data");
  const [dialog, setDialog] = useState<"connect" | "import">();
  const logins = useQuery(isAllowed ? "logins" : null, (signal) => call(api.GET("/v1/db/logins", { signal })), {
    refreshMs: REFRESH_MS,
  });
  const apps = logins.data?.apps ?? [];
  const app = apps.find((login) => isLoginOf(login, target))?.app;
  const what = engine.isManaged
    ? "a database on the mesh's PostgreSQL server"
    : "the mesh's PostgreSQL-compatible database";
  const who = target.role ? (app ? `the app ${app}` : target.role) : engine.isManaged ? "its owner" : "its superuser";
  const close = () => setDialog(undefined);
  const button = { scope: "data", needsQuorum: false, variant: "outline" } as const;
  return (
    <Page
      title="SQL"
      description={`${verb} ${what} as ${who}.`}
      actions={
        <>
          <ActionButton {...button} onClick={() => setDialog("import")}>
            <Upload /> Import CSV
          </ActionButton>
          <ActionButton {...button} onClick={() => setDialog("connect")}>
            <Plug /> Connect
          </ActionButton>
        </>
      }
    >
      <TabLinks label="SQL" tabs={TABS} />
      <div className="flex flex-wrap gap-x-5 gap-y-2 empty:hidden">
        {isAllowed && <DatabaseChooser {...choice} />}
        {isAllowed && <RoleChooser {...choice} apps={apps} />}
      </div>
      {!logins.data && <ProblemAlert error={logins.error} onRetry={logins.reload} />}
      {children}
      {dialog === "import" && <ImportDialog target={target} owner={who} onClose={close} />}
      {dialog === "connect" && <ConnectDialog target={target} app={app} logins={logins} onClose={close} />}
    </Page>
  );
}

function isLoginOf(login: AppLogin, target: Target): boolean {
  return login.role === target.role && login.database === target.database;
}

/** Choose among several databases. The table list shows the error if the catalog cannot be read. */
function DatabaseChooser({ target, engine, onTarget }: ChooserProps) {
  const databases = useQuery(`databases ${engine.lacksQuorum}`, (signal) => listDatabases(engine.lacksQuorum, signal));
  useCatalogChange(databases.reload);
  const names = [...new Set([...(databases.data ?? []), ...(engine.postgres.data?.databases ?? []), target.database])];
  if (names.length < 2) return null;
  return (
    <label className="flex items-center gap-2 text-muted-foreground">
      Database
      <Select
        value={target.database}
        className="h-8 w-44 text-foreground"
        onChange={(event) => onTarget({ database: event.target.value })}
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

/** Choose an app, and with it the role and the database of its DATABASE_URL. Apps that share both are one choice. */
function RoleChooser({ target, engine, apps, onTarget }: ChooserProps & { apps: AppLogin[] }) {
  if (apps.length === 0 && !target.role) return null;
  const choices = apps.filter((login) => apps.find((other) => isLoginOf(other, login)) === login);
  const chosen = choices.find((login) => isLoginOf(login, target));
  const choose = (app: string) => {
    const login = choices.find((each) => each.app === app);
    onTarget({ database: login?.database ?? target.database, role: login?.role });
  };
  return (
    <label className="flex items-center gap-2 whitespace-nowrap text-muted-foreground">
      Run as
      <Select
        value={chosen?.app ?? target.role ?? ""}
        className="h-8 w-44 text-foreground"
        onChange={(event) => choose(event.target.value)}
      >
        <option value="">{engine.isManaged ? "Owner" : "Superuser"}</option>
        {target.role && !chosen && <option>{target.role}</option>}
        <optgroup label="Apps">
          {choices.map((login) => (
            <option key={login.app} value={login.app}>
              {apps.flatMap((other) => (isLoginOf(other, login) ? other.app : [])).join(", ")}
            </option>
          ))}
        </optgroup>
      </Select>
    </label>
  );
}
