import { Link } from "wouter";

import { Command } from "@/components/Command";
import { Facts } from "@/components/Page";
import { Code, Sentence } from "@/components/text";
import { Badge, type Tone } from "@/components/ui/badge";
import { Card, CardContent, CardHeader } from "@/components/ui/card";
import { Table, TableBody, TableCell, TableHead, TableHeader, TableRow } from "@/components/ui/table";
import { command } from "@/lib/command";
import { NodeLink } from "@/screens/apps/parts";
import type { App, PublishedPort } from "@sdk/schema";

const PORT_STATES: Record<PublishedPort["state"], [string, Tone]> = {
  open: ["Open", "success"],
  failed: ["Failed", "danger"],
  closed: ["Closed", "neutral"],
};

/** Return whether an app has TCP connections to or from others, or is meant to. */
export function hasNetwork(app: App): boolean {
  return app.kind === "service" || [app.uses, app.used_by, app.published].some((list) => list?.length);
}

export function NetworkTab({ app }: { app: App }) {
  return (
    <>
      {!!app.port && <Address app={app} port={app.port} />}
      {!!app.uses.length && <Uses uses={app.uses} />}
      {!!app.published?.length && <Published ports={app.published} />}
    </>
  );
}

function AppName({ name }: { name: string }) {
  return (
    <Link href={`/apps/${name}`} className="link">
      {name}
    </Link>
  );
}

function Address({ app, port }: { app: App; port: number }) {
  const users = app.used_by.map((name) => (
    <p key={name}>
      <AppName name={name} />
    </p>
  ));
  return (
    <Card>
      <CardHeader
        title="Private address"
        description={<Sentence text="Other apps can connect to it only if they name it in `uses`." />}
      />
      <CardContent className="grid gap-3">
        <Facts
          items={[
            ["Address", <Code key="address">{`${app.name}:${port}`}</Code>],
            ["Used by", users.length ? users : "No app"],
          ]}
        />
        <Command text={command("proxy", app.name, port < 1024 && `0:${port}`)} />
      </CardContent>
    </Card>
  );
}

function Uses({ uses }: { uses: NonNullable<App["uses"]> }) {
  return (
    <Card>
      <CardHeader title="Uses" description="The apps that it may connect to." />
      <Table label="Uses">
        <TableHeader>
          <TableHead>App</TableHead>
          <TableHead>Address</TableHead>
          <TableHead>State</TableHead>
        </TableHeader>
        <TableBody>
          {uses.map(({ host, app, port, problem }) => (
            <TableRow key={host}>
              <TableCell>
                <AppName name={app} />
              </TableCell>
              <TableCell>{port ? <Code>{`${host}:${port}`}</Code> : "–"}</TableCell>
              <TableCell>
                <State label={problem ? "Unavailable" : "Available"} tone={problem ? "danger" : "success"} />
                <Detail text={problem && `${app} ${problem}`} />
              </TableCell>
            </TableRow>
          ))}
        </TableBody>
      </Table>
    </Card>
  );
}

function Published({ ports }: { ports: PublishedPort[] }) {
  return (
    <Card>
      <CardHeader title="Published ports" description="Any client that reaches one of these addresses can connect." />
      <Table label="Published ports">
        <TableHeader>
          <TableHead>Node</TableHead>
          <TableHead>Address</TableHead>
          <TableHead>State</TableHead>
        </TableHeader>
        <TableBody>
          {ports.map(({ port, protocol, node, address, state, detail }) => (
            <TableRow key={`${node}:${port}:${protocol ?? "tcp"}`}>
              <TableCell>
                <NodeLink name={node} />
              </TableCell>
              <TableCell>
                {address ? <Code>{address}</Code> : `Port ${port}`}
                {protocol === "udp" && " (UDP)"}
              </TableCell>
              <TableCell>
                <State label={PORT_STATES[state][0]} tone={PORT_STATES[state][1]} />
                <Detail text={detail} />
              </TableCell>
            </TableRow>
          ))}
        </TableBody>
      </Table>
    </Card>
  );
}

function State({ label, tone }: { label: string; tone: Tone }) {
  return (
    <Badge dot tone={tone}>
      {label}
    </Badge>
  );
}

function Detail({ text }: { text: string }) {
  if (!text) return null;
  return (
    <p className="mt-0.5 max-w-md text-xs wrap-anywhere text-muted-foreground">
      <Sentence text={text} />
    </p>
  );
}
