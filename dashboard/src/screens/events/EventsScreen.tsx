import { useVirtualizer } from "@tanstack/react-virtual";
import { Activity, ArrowUp, SearchX } from "lucide-react";
import { memo, useCallback, useMemo, useRef, useState } from "react";

import { Command } from "@/components/Command";
import { Page } from "@/components/Page";
import { Empty, Loadable } from "@/components/states";
import { Sentence } from "@/components/text";
import { Badge } from "@/components/ui/badge";
import { Button } from "@/components/ui/button";
import { Card } from "@/components/ui/card";
import { Checkbox, Input, Select } from "@/components/ui/input";
import { command } from "@/lib/command";
import { plural } from "@/lib/format";
import { useConnection } from "@/live/connection";
import { useEvents } from "@/live/events";
import { type EventFilter, kindOf, selectEvents, subjectOf, textOf, toneOf } from "@/screens/events/kinds";
import type { Event } from "@sdk/schema";

const NO_FILTER: EventFilter = { search: "", subject: "", onlyProblems: false };
const CLOCK = new Intl.DateTimeFormat(undefined, {
  month: "short",
  day: "numeric",
  hour: "2-digit",
  minute: "2-digit",
  second: "2-digit",
  hourCycle: "h23",
});

export function EventsScreen() {
  const { events, error } = useEvents();
  const node = useConnection((connection) => connection.node);
  return (
    <Page
      title="Events"
      description={`What ${node ?? "the node"} has recorded since it started, newest first.`}
      actions={<Command text={command("events", "--follow")} />}
    >
      <Card>
        <Loadable state={{ data: events, error }} rows={8}>
          {(data) => <FilteredEvents events={data} source={node} />}
        </Loadable>
      </Card>
    </Page>
  );
}

function FilteredEvents({ events, source }: { events: Event[]; source: string | null }) {
  const [filter, setFilter] = useState(NO_FILTER);
  const shown = useMemo(() => selectEvents(events, filter), [events, filter]);
  const subjects = [...new Set([...events.map(subjectOf), filter.subject])].filter(Boolean).sort();
  if (events.length === 0) {
    return <Empty icon={Activity} title="No events yet" description="Deploys, elections and failures appear here." />;
  }
  return (
    <>
      <div className="flex flex-wrap items-center gap-x-3 gap-y-2 border-b px-4 py-3">
        <Input
          type="search"
          aria-label="Search events"
          placeholder="Search events"
          className="w-40 grow sm:max-w-72"
          value={filter.search}
          onChange={(event) => setFilter({ ...filter, search: event.target.value })}
        />
        <Select
          aria-label="Kind"
          className="w-auto"
          value={filter.subject}
          onChange={(event) => setFilter({ ...filter, subject: event.target.value })}
        >
          <option value="">All kinds</option>
          {subjects.map((subject) => (
            <option key={subject}>{subject}</option>
          ))}
        </Select>
        <Checkbox
          label="Only problems"
          checked={filter.onlyProblems}
          onChange={(event) => setFilter({ ...filter, onlyProblems: event.target.checked })}
        />
        <p className="ml-auto text-[13px] text-muted-foreground tabular-nums">
          {shown.length < events.length && `${shown.length.toLocaleString("en-US")} of `}
          {plural(events.length, "event")}
        </p>
      </div>
      {shown.length > 0 ? (
        <EventList key={JSON.stringify([filter, source])} latest={shown} />
      ) : (
        <Empty icon={SearchX} title="No event matches">
          <Button variant="outline" onClick={() => setFilter(NO_FILTER)}>
            Clear filters
          </Button>
        </Empty>
      )}
    </>
  );
}

/** A list that renders only its visible rows. It holds still while it is scrolled down, and counts what is new. */
function EventList({ latest }: { latest: Event[] }) {
  const scroller = useRef<HTMLDivElement>(null);
  const [held, setHeld] = useState<Event[]>();
  const events = held ?? latest;
  const newCount = held ? latest.filter((event) => event.sequence > (held[0]?.sequence ?? 0)).length : 0;
  const virtualizer = useVirtualizer({
    count: events.length,
    getScrollElement: () => scroller.current,
    getItemKey: useCallback((index: number) => events[index]?.sequence ?? index, [events]),
    estimateSize: () => 41,
    overscan: 10,
  });
  const showNewest = () => {
    scroller.current?.scrollTo(0, 0);
    scroller.current?.focus();
  };
  return (
    <div className="relative">
      {newCount > 0 && (
        <Button size="sm" className="absolute top-2 left-1/2 z-10 -translate-x-1/2 rounded-full" onClick={showNewest}>
          <ArrowUp aria-hidden />
          {plural(newCount, "new event")}
        </Button>
      )}
      <div
        ref={scroller}
        role="group"
        aria-label="Events"
        tabIndex={0}
        className="max-h-[max(20rem,100dvh-12rem)] overflow-y-auto rounded-b-xl -outline-offset-2 [overflow-anchor:none]"
        onScroll={(event) => setHeld(event.currentTarget.scrollTop > 0 ? events : undefined)}
      >
        <ol className="relative" style={{ height: virtualizer.getTotalSize() }}>
          {virtualizer.getVirtualItems().map(({ key, index, start }) => (
            <li
              key={key}
              ref={virtualizer.measureElement}
              data-index={index}
              aria-posinset={index + 1}
              aria-setsize={events.length}
              className="absolute inset-x-0 top-0 not-last:shadow-[inset_0_-1px_var(--color-border)]"
              style={{ transform: `translateY(${start}px)` }}
            >
              <EventRow event={events[index]!} />
            </li>
          ))}
        </ol>
      </div>
    </div>
  );
}

const EventRow = memo(function EventRow({ event }: { event: Event }) {
  return (
    <div className="flex flex-wrap items-baseline gap-x-3 gap-y-1 px-4 py-2.5">
      <time
        dateTime={event.at}
        title={event.at}
        className="text-[13px] whitespace-nowrap text-muted-foreground tabular-nums max-md:order-1 md:w-30"
      >
        {CLOCK.format(new Date(event.at))}
      </time>
      <span className="flex min-w-0 max-md:flex-1 md:w-40">
        <Badge tone={toneOf(event)} title={event.kind}>
          {kindOf(event)}
        </Badge>
      </span>
      <p className="min-w-0 flex-1 wrap-anywhere max-md:order-2 max-md:basis-full">
        <Sentence text={textOf(event)} />
      </p>
    </div>
  );
});
