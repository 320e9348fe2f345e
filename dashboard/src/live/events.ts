import type { ApiError } from "@/api/errors";
import { type Source, useShared } from "@/live/shared";
import { subscribe } from "@/live/subscriptions";
import type { Event } from "@sdk/schema";

/** As many as a node stores. */
export const MAX_EVENTS = 2_048;

const source: Source<Event[]> = (set) => {
  let events: Event[] = [];
  return subscribe("events", undefined, {
    onData: (batch) => {
      events = [...(batch.reset ? [] : events), ...batch.events].slice(-MAX_EVENTS);
      set({ data: events, error: undefined });
    },
    onError: (error) => set({ data: undefined, error }),
  });
};

/** Return the events of the node that the page is connected to, oldest first. */
export function useEvents(): { events: Event[] | undefined; error: ApiError | undefined } {
  const { data, error } = useShared("events", source);
  return { events: data, error };
}
