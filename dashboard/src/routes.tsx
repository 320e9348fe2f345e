import { Compass } from "lucide-react";
import { Link, Route, Switch } from "wouter";

import { Page } from "@/components/Page";
import { Empty } from "@/components/states";
import { Card } from "@/components/ui/card";
import { onDemand } from "@/lib/onDemand";
import { AppScreen } from "@/screens/apps/AppScreen";
import { AppsScreen } from "@/screens/apps/AppsScreen";
import { DeployScreen } from "@/screens/deploy/DeployScreen";
import { LogsScreen } from "@/screens/logs/LogsScreen";
import { EventsScreen } from "@/screens/events/EventsScreen";
import { NodeScreen } from "@/screens/nodes/NodeScreen";
import { NodesScreen } from "@/screens/nodes/NodesScreen";
import { OverviewScreen } from "@/screens/overview/OverviewScreen";

const AccountScreen = onDemand(async () => (await import("@/screens/account/AccountScreen")).AccountScreen);
const CatalogScreen = onDemand(async () => (await import("@/screens/catalog/CatalogScreen")).CatalogScreen);
const InstallScreen = onDemand(async () => (await import("@/screens/catalog/InstallScreen")).InstallScreen);
const ProjectScreen = onDemand(async () => (await import("@/screens/projects/ProjectScreen")).ProjectScreen);
const CredentialsScreen = onDemand(
  async () => (await import("@/screens/credentials/CredentialsScreen")).CredentialsScreen,
);
const FilesScreen = onDemand(async () => (await import("@/screens/files/FilesScreen")).FilesScreen);
const SqlScreen = onDemand(async () => (await import("@/screens/sql/SqlScreen")).SqlScreen);
const TablesScreen = onDemand(async () => (await import("@/screens/sql/tables/TablesScreen")).TablesScreen);
const HistoryScreen = onDemand(async () => (await import("@/screens/sql/HistoryScreen")).HistoryScreen);
const ShardsScreen = onDemand(async () => (await import("@/screens/sql/SqlScreen")).ShardsScreen);
const InstancesScreen = onDemand(async () => (await import("@/screens/sql/SqlScreen")).InstancesScreen);
const OperationsScreen = onDemand(async () => (await import("@/screens/operations/OperationsScreen")).OperationsScreen);

export function Routes() {
  return (
    <Switch>
      <Route path="/apps" component={AppsScreen} />
      <Route path="/apps/:name/:tab?" component={AppScreen} />
      <Route path="/projects/:name" component={ProjectScreen} />
      <Route path="/catalog" component={CatalogScreen} />
      <Route path="/catalog/:entry" component={InstallScreen} />
      <Route path="/deploy" component={DeployScreen} />
      <Route path="/logs" component={LogsScreen} />
      <Route path="/files/:bucket?" component={FilesScreen} />
      <Route path="/sql" component={SqlScreen} />
      <Route path="/sql/tables" component={TablesScreen} />
      <Route path="/sql/history" component={HistoryScreen} />
      <Route path="/sql/shards" component={ShardsScreen} />
      <Route path="/sql/instances" component={InstancesScreen} />
      <Route path="/operations/:tab?" component={OperationsScreen} />
      <Route path="/credentials/:tab?" component={CredentialsScreen} />
      <Route path="/account" component={AccountScreen} />
      <Route path="/" component={OverviewScreen} />
      <Route path="/nodes" component={NodesScreen} />
      <Route path="/nodes/:name" component={NodeScreen} />
      <Route path="/events" component={EventsScreen} />
      <Route component={NotFound} />
    </Switch>
  );
}

function NotFound() {
  return (
    <Page title="Not found">
      <Card>
        <Empty icon={Compass} title="There is no screen at this address">
          <Link href="/" className="link">
            Go to the overview
          </Link>
        </Empty>
      </Card>
    </Page>
  );
}
