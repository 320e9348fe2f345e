import type { Alert, AppSummary, Node, Outage, Status } from "@sdk/schema";

export interface Problem {
  text: string;
  isSevere: boolean;
  /** The screen that explains it. */
  link?: { href: string; label: string };
}

/** The shell's banner explains a lost quorum, and the first steps explain a mesh of one node. */
const SHOWN_ELSEWHERE = /^(no quorum: (this node reaches|enough voters)|only one node: )/;

/** The link leads to what this advice would print. */
const SEE_WHY = /; see `freecloud (nodes|apps) why [\w-]+`$/;

const BACKUPS = { href: "/operations", label: "View backups" };

/**
 * List what needs attention, the most severe first: the node's warnings, and the states that it does not warn of.
 * A warning that has become an alert, or that an outage stands for, is left out.
 */
export function findProblems(status: Status, nodes: Node[], apps: AppSummary[]): Problem[] {
  const shown = new Set([
    ...(status.alerted_warnings ?? []),
    ...(status.outages ?? []).flatMap((each) => each.warnings),
  ]);
  const problems = status.warnings
    .filter((text) => !SHOWN_ELSEWHERE.test(text) && !shown.has(text))
    .map((text) => describe(text, nodes, apps));
  for (const node of nodes.filter((each) => each.state === "suspect" && !each.part_time)) {
    problems.push({ text: `${node.name} is not responding`, isSevere: false, link: nodeLink(node.name) });
  }
  if (status.missing_backup) {
    const { summary, scheduled } = status.missing_backup;
    problems.push({
      text: summary,
      isSevere: false,
      link: scheduled ? BACKUPS : { ...BACKUPS, label: "Set up backups" },
    });
  }
  return problems.sort((a, b) => Number(b.isSevere) - Number(a.isSevere));
}

/** Return the alerts that no outage stands for. */
export function ungroupedAlerts(alerts: Alert[], outages: Outage[]): Alert[] {
  return alerts.filter(({ id }) => !outages.some((outage) => outage.alerts.includes(id)));
}

function describe(warning: string, nodes: Node[], apps: AppSummary[]): Problem {
  const text = warning.replace(SEE_WHY, "");
  const app = apps.find((each) => warning.startsWith(`${each.name}: `));
  if (app) {
    const isOutage = SEE_WHY.test(warning) && (app.state === "failed" || app.healthy === 0);
    const reason = isOutage && app.state === "failed" && app.reason ? `: ${app.reason}` : "";
    return { text: text + reason, isSevere: isOutage, link: appLink(app.name) };
  }
  const subject =
    /`freecloud nodes why ([\w-]+)`/.exec(warning) ?? /^(\S+) (is draining|was stopped|failed a)/.exec(warning);
  const node = nodes.find((each) => each.name === subject?.[1]);
  if (node) return { text, isSevere: /^\S+ is down(; start it|$)/.test(text), link: nodeLink(node.name) };
  if (warning.startsWith("remote ")) {
    return { text: warning, isSevere: false, link: { href: "/files", label: "View remotes" } };
  }
  if (warning.startsWith("the scheduled backup ")) return { text: warning, isSevere: false, link: BACKUPS };
  if (warning.startsWith("the export of ")) {
    return { text: warning, isSevere: false, link: { href: "/operations/destinations", label: "View destinations" } };
  }
  if (/^only (two|one always-on) /.test(warning)) {
    return { text: warning, isSevere: false, link: { href: "/nodes", label: "View nodes" } };
  }
  return { text: warning, isSevere: /^no quorum|unreadable|is unavailable|disk is full/.test(warning) };
}

/** Return the screen that explains an alert. */
export function alertLink({ code, subject }: Pick<Alert, "code" | "subject">): Problem["link"] {
  if (code.startsWith("postgres-")) return { href: "/operations/postgres", label: "View PostgreSQL" };
  switch (code) {
    case "node-down":
    case "disk-full":
      return nodeLink(subject);
    case "backup-failed":
      return BACKUPS;
    case "paused-after-restore":
      return subject === "backups" ? BACKUPS : { href: "/files", label: "View files" };
    case "no-quorum":
      return { href: "/nodes", label: "View nodes" };
    case "missing-copies":
      return subject.endsWith("shards")
        ? { href: "/sql/shards", label: "View shards" }
        : { href: "/files", label: "View files" };
    case "app-failing":
    case "high-5xx":
      return appLink(subject, "/replicas");
    case "volume-down":
    case "volume-problem":
    case "volume-full":
    case "volume-stuck":
    case "volume-standby":
    case "volume-writes":
    case "volume-store":
    case "snapshot-overdue":
      return appLink(subject.replace(/\/.*/, ""), "/volumes");
    case "cron-failed":
      return appLink(subject.replace(/\/.*/, ""), "/releases");
  }
}

function appLink(name: string, tab = ""): Problem["link"] {
  return { href: `/apps/${name}${tab}`, label: "View app" };
}

function nodeLink(name: string): Problem["link"] {
  return { href: `/nodes/${name}`, label: "View node" };
}
