// CodePal's HTTP API. Signing up returns a token, which the requests for projects send as `Authorization: Bearer`.
import { randomBytes, scrypt } from "node:crypto";
import { createServer } from "node:http";
import { promisify } from "node:util";
import { asUser, prisma } from "./database.js";

const SESSION_MS = 24 * 60 * 60 * 1000;
const MAX_BODY_BYTES = 16 * 1024;
const PAGE_SIZE = 100;

class HttpError extends Error {
  constructor(status, message) {
    super(message);
    this.status = status;
  }
}

async function health() {
  // This table is from the last migration, so a new Pod waits for the schema.
  await prisma.project.findFirst({ select: { id: true } });
  return [200, { healthy: true }];
}

async function signUp(request) {
  const { email, password } = await readFields(request, ["email", "password"]);
  const token = randomBytes(32).toString("hex");
  const session = { sessionToken: token, expires: new Date(Date.now() + SESSION_MS) };
  const data = { email, hashedPassword: await hashPassword(password), sessions: { create: session } };
  try {
    const user = await prisma.user.create({ data });
    return [201, { id: user.id, token }];
  } catch (error) {
    if (error.code === "P2002") throw new HttpError(409, "A user with this email exists.");
    throw error;
  }
}

async function createProject(request) {
  const userId = await authenticate(request);
  const { name } = await readFields(request, ["name"]);
  const data = { name, ownerId: userId, members: { create: { userId, role: "owner" } } };
  return [201, await asUser(userId, (tx) => tx.project.create({ data }))];
}

async function listProjects(request) {
  const userId = await authenticate(request);
  // Row-level security is optional, so the query filters too.
  const query = { where: { members: { some: { userId } } }, orderBy: { createdAt: "desc" }, take: PAGE_SIZE };
  return [200, await asUser(userId, (tx) => tx.project.findMany(query))];
}

const ROUTES = {
  "GET /health": health,
  "POST /users": signUp,
  "POST /projects": createProject,
  "GET /projects": listProjects,
};

async function hashPassword(password) {
  const salt = randomBytes(16).toString("hex");
  const hash = await promisify(scrypt)(password, salt, 32);
  return `${salt}:${hash.toString("hex")}`;
}

/** Return the ID of the user whose session the request names. */
async function authenticate(request) {
  const sessionToken = (request.headers.authorization ?? "").replace(/^Bearer /, "");
  const session = await prisma.session.findUnique({ where: { sessionToken } });
  if (!session || session.expires < new Date()) throw new HttpError(401, "Send the token from POST /users.");
  return session.userId;
}

/** Return the request's JSON object, which must have a text for each of these names. */
async function readFields(request, names) {
  let body = Buffer.alloc(0);
  for await (const chunk of request) {
    body = Buffer.concat([body, chunk]);
    if (body.length > MAX_BODY_BYTES) throw new HttpError(413, "The body is too large.");
  }
  let fields;
  try {
    fields = JSON.parse(body);
  } catch {
    throw new HttpError(400, "The body is not JSON.");
  }
  for (const name of names) {
    if (typeof fields?.[name] !== "string" || !fields[name]) throw new HttpError(400, `The body needs "${name}".`);
  }
  return fields;
}

async function answer(request) {
  const route = `${request.method} ${request.url.split("?")[0]}`;
  if (!ROUTES[route]) return [404, { error: "There is no such route." }];
  try {
    return await ROUTES[route](request);
  } catch (error) {
    if (error instanceof HttpError) return [error.status, { error: error.message }];
    // A failover ends up here. The pool replaces the broken connection, so the process keeps running.
    console.error(`${route} failed:`, error.code ?? "", error.message);
    return [503, { error: "The database request failed.", code: error.code }];
  }
}

const server = createServer(async (request, response) => {
  const [status, body] = await answer(request);
  response.writeHead(status, { "Content-Type": "application/json" });
  response.end(`${JSON.stringify(body)}\n`);
});
server.listen(Number(process.env.PORT ?? 3000), process.env.HOST, () => console.log(`port ${server.address().port}`));

// A container's first process ignores SIGTERM by default, which would add 30 seconds to each release.
process.on("SIGTERM", () => server.close(() => prisma.$disconnect()));
