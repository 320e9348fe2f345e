import { Activity, Boxes } from "lucide-react";
import { Link } from "wouter";

import { api, call } from "@/api/client";
import { useQuery } from "@/api/hooks";
import { Empty, Loadable } from "@/components/states";
import { Sentence, Time } from "@/components/text";
import { Badge } from "@/components/ui/badge";
import { Card, CardHeader } from "@/components/ui/card";
import { appState } from "@/lib/appState";
import { useEvents } from "@/live/events";
import { kindOf, textOf, toneOf } from "@/screens/events/kinds";
import type { AppSummary } from "@sdk/schema";

const APPS_MAX = 6;
const EVENTS_MAX = 8;
const URGENCY = ["danger", "warning", "accent", "success", "neutral"];

function SeeAll({ href, label }: { href: string; label: string }) {
  return (
    <Link href={href} className="link text-[13px] font-medium">
      {label}
    </Link>
  );
}

/** The apps and their current releases; those with a problem come first. */
export function AppReleases({ apps }: { apps: AppSummary[] }) {
  const urgency = (app: AppSummary) => URGENCY.indexOf(appState(app).tone);
  const shown = [...apps].sort((a, b) => urgency(a) - urgency(b)).slice(0, APPS_MAX);
  return (
    <Card>
      <CardHeader title="Apps">
        <SeeAll href="/apps" label={apps.length > APPS_MAX ? `All ${apps.length} apps` : "All apps"} />
      </CardHeader>
      {apps.length === 0 ? (
        <Empty icon={Boxes} title="No apps yet" description="Each app appears here with its latest release." />
      ) : (
        <ul aria-label="Apps">
          {shown.map((app) => (
            <AppRow key={app.name} app={app} />
          ))}
        </ul>
      )}
    </Card>
  );
}

function AppRow({ app }: { app: AppSummary }) {
  const { name } = app;
  const { label, tone } = appState(app);
  const details = useQuery(`${name} ${app.release}`, (signal) =>
    call(api.GET("/v1/apps/{name}", { params: { path: { name } }, signal })),
  );
  const deployedAt = details.data?.releases.find((each) => each.release === app.release)?.created_at;
  return (
    <li className="flex items-center gap-3 border-t px-4 py-2">
      <div className="min-w-0 flex-1">
        <Link href={`/apps/${name}`} className="link font-medium wrap-anywhere">
          {name}
        </Link>
        <p className="text-[13px] text-muted-foreground">
          Release {app.release}
          {deployedAt && (
            <>
              {" · "}
              <Time at={deployedAt} />
            </>
          )}
          {details.error && <span title={details.error.message}> · time unknown</span>}
        </p>
      </div>
      <span className="text-[13px] whitespace-nowrap text-muted-foreground tabular-nums">
        {app.healthy}/{app.replicas} replicas
      </span>
      <Badge tone={tone} dot className="shrink-0">
        {label}
      </Badge>
    </li>
  );
}

export function RecentEvents() {
  const { events, error } = useEvents();
  return (
    <Card>
      <CardHeader title="Recent events">
        <SeeAll href="/events" label="All events" />
      </CardHeader>
      <Loadable state={{ data: events?.slice(-EVENTS_MAX).reverse(), error }}>
        {(recent) =>
          recent.length === 0 ? (
            <Empty icon={Activity} title="No events yet" />
          ) : (
            <ol aria-label="Recent events">
              {recent.map((event) => (
                <li key={event.sequence} className="flex items-center gap-2 border-t px-4 py-2">
                  <Badge tone={toneOf(event)} className="max-w-32 shrink-0">
                    {kindOf(event)}
                  </Badge>
                  <p className="min-w-0 flex-1 truncate" title={textOf(event)}>
                    <Sentence text={textOf(event)} />
                  </p>
                  <Time at={event.at} className="text-[13px] text-muted-foreground" />
                </li>
              ))}
            </ol>
          )
        }
      </Loadable>
    </Card>
  );
}
