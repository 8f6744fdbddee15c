#!/usr/bin/env node
// The ORM commands of `prisma`, from the toolchain package that implements them. It has no cloud commands or telemetry.
import { createCli, loadConfig } from "@prisma/cli-engine";
import { ormCommandFamily as family } from "@prisma/orm-toolchain/cli";

const parents = Object.keys(family.commands).flatMap((name) => [...name.matchAll(/ /g)].map((m) => name.slice(0, m.index)));
const groups = Object.fromEntries(parents.map((name) => [name, { brief: name }]));
const cli = createCli({ name: "prisma", version: "8", commandFamilies: [family], commands: family.commands, groups });
const { stdin, stdout, stderr, env, exit, platform, arch, version } = process;
process.exitCode = await cli.run(process.argv.slice(2), {
  stdin, stdout, stderr, env, exit,
  cwd: process.cwd(),
  isTty: {},
  host: { runtime: { name: "node", version }, platform, arch },
  onSignal: () => () => {},
  loadConfig: (path) => loadConfig(process.cwd(), path),
});
