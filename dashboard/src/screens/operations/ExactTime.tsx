/** Show an ISO 8601 time in the browser's time zone, and name that zone. */
export function ExactTime({ at }: { at: string }) {
  const text = new Date(at).toLocaleString(undefined, {
    year: "numeric",
    month: "short",
    day: "numeric",
    hour: "2-digit",
    minute: "2-digit",
    second: "2-digit",
    timeZoneName: "short",
  });
  return (
    <time dateTime={at} title={at}>
      {text}
    </time>
  );
}
