/** The continuous backup of a single broker: how far behind it is, and why it does not work. */

import type { Backup } from "../api/types";
import { duration } from "../logic/format";
import { Badge, Notice } from "../ui/page";

/** A backup that is further behind than this is worth a colour. */
const LATE_S = 30;

const lagOf = ({ lag_s }: Backup) => duration(Math.max(1, Math.round(lag_s)) * 1000);

const behind = (backup: Backup) => (backup.lag_s === 0 ? "up to date" : `${lagOf(backup)} behind`);

export function BackupFact({ backup }: { backup: Backup }) {
  if (backup.error !== null) return <Badge tone="warn" title={backup.url}>backup {backup.state}</Badge>;
  if (backup.state === "starting") return <Badge tone="warn" title={backup.url}>backup starting</Badge>;
  if (backup.lag_s > LATE_S) return <Badge tone="warn" title={backup.url}>backup {behind(backup)}</Badge>;
  return <span title={backup.url}>backup {behind(backup)}</span>;
}

export function BackupProblem({ backup }: { backup: Backup }) {
  if (backup.error === null) return null;
  const extent = backup.point_ms === null ? "has no known point to restore" : `is at least ${lagOf(backup)} behind`;
  return (
    <Notice tone="bad">
      The backup to <span class="mono">{backup.url}</span> is not working, and {extent}: {backup.error}
    </Notice>
  );
}
