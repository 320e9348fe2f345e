import { useEffect, useState } from "react";
import { Link } from "wouter";

import { api, call } from "@/api/client";
import { useQuery } from "@/api/hooks";
import { ProblemAlert } from "@/components/states";
import { Sentence, Time } from "@/components/text";
import { Badge } from "@/components/ui/badge";
import { Button } from "@/components/ui/button";
import { Card, CardHeader } from "@/components/ui/card";
import { useNow } from "@/lib/clock";
import { formatDuration, plural } from "@/lib/format";
import { alertLink, ungroupedAlerts } from "@/screens/overview/problems";
import type { Alert, Outage } from "@sdk/schema";

const SHOWN_AT_FIRST = 5;
const RECENT_MS = 24 * 3600_000;

/**
 * The open alerts, which come live with the status, and those that were resolved in the last day.
 * An outage takes the place of the alerts that follow from it.
 */
export function Alerts({ open: all, outages = [] }: { open: Alert[]; outages?: Outage[] }) {
  const open = ungroupedAlerts(all, outages);
  const count = outages.length + open.length;
  const [isExpanded, setExpanded] = useState(false);
  const [showsResolved, setShowsResolved] = useState(false);
  const now = useNow();
  const { data, error, reload } = useQuery("alerts", (signal) =>
    call(api.GET("/v1/alerts", { params: { query: { all: true } }, signal })),
  );
  const openIds = all.map(({ id }) => id).join();
  useEffect(() => reload(), [reload, openIds]);
  const resolved = (data?.alerts ?? []).filter(
    ({ resolved_at }) => resolved_at && now - Date.parse(resolved_at) < RECENT_MS,
  );
  if (count + resolved.length === 0) return null;
  const isCritical = [...outages, ...open].some(({ severity }) => severity === "critical");
  return (
    <Card className={isCritical ? "border-danger/40" : count > 0 ? "border-warning/40" : undefined}>
      <CardHeader title={count > 0 ? plural(count, "open alert") : "No open alerts"}>
        {open.length > SHOWN_AT_FIRST && (
          <Button variant="ghost" size="sm" className="-my-1.5" onClick={() => setExpanded(!isExpanded)}>
            {isExpanded ? "Show fewer" : `Show all ${count}`}
          </Button>
        )}
        {resolved.length > 0 && (
          <Button variant="ghost" size="sm" className="-my-1.5" onClick={() => setShowsResolved(!showsResolved)}>
            {showsResolved ? "Hide" : "Show"} {resolved.length} recently resolved
          </Button>
        )}
      </CardHeader>
      <ProblemAlert error={error} onRetry={reload} className="mx-4 mb-3" />
      {count > 0 && (
        <ul aria-label="Open alerts">
          {outages.map((outage) => (
            <OutageRow key={outage.nodes.join()} outage={outage} alerts={all} />
          ))}
          {(isExpanded ? open : open.slice(0, SHOWN_AT_FIRST)).map((alert) => (
            <AlertRow key={alert.id} alert={alert} />
          ))}
        </ul>
      )}
      {showsResolved && resolved.length > 0 && (
        <ul aria-label="Resolved alerts">
          {resolved.map((alert) => (
            <AlertRow key={alert.id} alert={alert} />
          ))}
        </ul>
      )}
    </Card>
  );
}

function OutageRow({ outage, alerts }: { outage: Outage; alerts: Alert[] }) {
  const grouped = alerts.filter(({ id }) => outage.alerts.includes(id));
  const [openedAt] = grouped.map(({ opened_at }) => opened_at).sort();
  const link = alertLink({ code: outage.code, subject: outage.nodes[0] ?? "" });
  return (
    <li className="flex flex-wrap items-start gap-x-3 gap-y-1 border-t px-4 py-2.5">
      <div className="w-20 shrink-0">
        <Badge tone={outage.severity === "critical" ? "danger" : "warning"}>{outage.severity}</Badge>
      </div>
      <div className="min-w-0 flex-1 wrap-anywhere max-sm:order-last max-sm:basis-full">
        <p className="font-medium">
          <Sentence text={outage.summary} />
        </p>
        <div className="text-[13px] text-muted-foreground">
          {outage.effects.length > 0 && (
            <ul aria-label="Effects" className="my-1 list-disc pl-4">
              {outage.effects.map((effect) => (
                <li key={effect}>
                  <Sentence text={effect} />
                </li>
              ))}
            </ul>
          )}
          <p className="text-foreground">
            <Sentence text={outage.hint} />
          </p>
          <Undelivered alerts={grouped} />
        </div>
      </div>
      {openedAt && (
        <p className="text-[13px] leading-5 text-muted-foreground max-sm:flex-1">
          opened <Time at={openedAt} />
        </p>
      )}
      {link && (
        <Link href={link.href} className="link text-[13px] leading-5 font-medium whitespace-nowrap">
          {link.label}
        </Link>
      )}
    </li>
  );
}

/** Name each destination once that has not received one of these alerts. */
function Undelivered({ alerts }: { alerts: Alert[] }) {
  const undelivered = alerts.flatMap(({ deliveries }) => deliveries).filter(({ state }) => state !== "sent");
  const latest = new Map(undelivered.map((each) => [each.destination, each]));
  return [...latest.values()].map(({ destination, state, error }) => (
    <p key={destination} className="text-warning">
      Not {state !== "dropped" && "yet "}sent to {destination}
      {error && `: ${error}`}
    </p>
  ));
}

function AlertRow({ alert }: { alert: Alert }) {
  const { severity, opened_at, resolved_at } = alert;
  const link = alertLink(alert);
  return (
    <li className="flex flex-wrap items-start gap-x-3 gap-y-1 border-t px-4 py-2.5">
      <div className="w-20 shrink-0">
        <Badge tone={resolved_at ? "success" : severity === "critical" ? "danger" : "warning"}>
          {resolved_at ? "resolved" : severity}
        </Badge>
      </div>
      <div className="min-w-0 flex-1 wrap-anywhere max-sm:order-last max-sm:basis-full">
        <p className={resolved_at ? undefined : "font-medium"}>
          <Sentence text={alert.summary} />
        </p>
        {!resolved_at && (
          <div className="text-[13px] text-muted-foreground">
            <p>
              {alert.state === "clearing" ? (
                "The problem is gone. The alert resolves if it does not return."
              ) : (
                <Sentence text={alert.hint} />
              )}
            </p>
            <Undelivered alerts={[alert]} />
          </div>
        )}
      </div>
      <p className="text-[13px] leading-5 text-muted-foreground max-sm:flex-1">
        {!resolved_at && "opened "}
        <Time at={resolved_at ?? opened_at} />
        {resolved_at && `, after ${formatDuration((Date.parse(resolved_at) - Date.parse(opened_at)) / 1000)}`}
      </p>
      {link && (
        <Link href={link.href} className="link text-[13px] leading-5 font-medium whitespace-nowrap">
          {link.label}
        </Link>
      )}
    </li>
  );
}
