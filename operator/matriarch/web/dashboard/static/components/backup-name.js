// Which backups can be restored, and the one name by which the pages, the commands and the warnings know each.

export const isRestorable = ({ state, suspect, defect }) => state === "Complete" && !suspect && !defect;

/** In Kubernetes, that is the resource's name. Otherwise it is the file's, without extensions, once there is a file. */
export function backupName({ name, backupId }, session) {
  return session.mode === "local" && backupId ? backupId.replace(/(Z-\w+)\..*$/, "$1") : name;
}
