import { Redirect, useParams } from "wouter";

import { Page, TabLinks } from "@/components/Page";
import { AuditTab } from "@/screens/operations/AuditTab";
import { BackupsTab } from "@/screens/operations/BackupsTab";
import { DashboardDomainTab } from "@/screens/operations/DashboardDomainTab";
import { DestinationsTab } from "@/screens/operations/DestinationsTab";
import { PostgresTab } from "@/screens/operations/PostgresTab";

const TABS = [
  { label: "Backups", href: "/operations", Content: BackupsTab },
  { label: "PostgreSQL", href: "/operations/postgres", Content: PostgresTab },
  { label: "Alerts and telemetry", href: "/operations/destinations", Content: DestinationsTab },
  { label: "Audit log", href: "/operations/audit", Content: AuditTab },
  { label: "Domain", href: "/operations/domain", Content: DashboardDomainTab },
];

export function OperationsScreen() {
  const { tab } = useParams<{ tab?: string }>();
  const Content = TABS.find((each) => each.href === (tab ? `/operations/${tab}` : "/operations"))?.Content;
  if (!Content) return <Redirect to="/operations" replace />;
  return (
    <Page title="Operations" description="Backups, PostgreSQL, telemetry, who changed what, and this page's domain.">
      <TabLinks label="Operations" tabs={TABS} />
      <Content />
    </Page>
  );
}
