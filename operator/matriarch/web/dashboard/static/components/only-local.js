// The warning for a database whose backups would be lost together with this machine.

import { notice } from "./basics.js";

export function onlyLocalNotice(recovery) {
  const advice = "They would be lost with it, unless their directory is a network mount. Add a bucket with `BACKUP_STORE`.";
  return recovery?.onlyLocal && notice("warning", "The backups are only on this machine.", advice);
}
