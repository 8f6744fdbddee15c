// The warning for a database whose backups would be lost together with this machine.

import { notice } from "./basics.js";

export function onlyLocalNotice(recovery) {
  const advice = [
    "No reachable bucket has one, so they would be lost with it, unless their directory is a network mount. ",
    "Configure a bucket, as with `BACKUP_S3_BUCKET`, and take a backup.",
  ];
  return recovery?.onlyLocal && notice("warning", "The backups are only on this machine.", advice);
}
