import { Redirect, useParams } from "wouter";

import { Page, TabLinks } from "@/components/Page";
import { BackupsTab } from "@/screens/operations/BackupsTab";
import { DestinationsTab } from "@/screens/operations/DestinationsTab";
import { PostgresTab } from "@/screens/operations/PostgresTab";

const TABS = [
  { label: "Backups", href: "/operations", Content: BackupsTab },
  { label: "PostgreSQL", href: "/operations/postgres", Content: PostgresTab },
  { label: "Alerts and telemetry", href: "/operations/destinations", Content: DestinationsTab },
];

export function OperationsScreen() {
  const { tab } = useParams<{ tab?: string }>();
  const Content = TABS.find((each) => each.href === (tab ? `/operations/${tab}` : "/operations"))?.Content;
  if (!Content) return <Redirect to="/operations" replace />;
  return (
    <Page title="Operations" description="Backups, the managed PostgreSQL server, and where alerts and telemetry go.">
      <TabLinks label="Operations" tabs={TABS} />
      <Content />
    </Page>
  );
}
