// The fields that the forms offer for each type of connection and channel.

export interface Field {
  name: string;
  label: string;
  required?: boolean;
  /** A `secret` is chosen from the stored ones. A list of values is a choice, whose first value is the default. */
  input?: "secret" | "number" | "lines" | string[];
  /** A text field that also accepts a reference such as `{"secret": "name"}`. */
  acceptsSecret?: boolean;
  example?: string;
}

export interface DefinitionType {
  label: string;
  fields: Field[];
}

const HOST: Field = { name: "host", label: "Host", required: true };
const USER: Field = { name: "user", label: "User", acceptsSecret: true };
const PASSWORD: Field = { name: "password", label: "Password", input: "secret" };
const BUCKET: Field = { name: "bucket", label: "Bucket", required: true };
const PREFIX: Field = { name: "path", label: "Path" };
const ENDPOINT: Field = { name: "endpoint", label: "Endpoint" };
const CA: Field = { name: "ca", label: "Certificate authority (PEM)", input: "lines" };
const WEBHOOK_URL: Field = { name: "url", label: "Webhook URL", input: "secret", required: true };
const ACCESS_KEY: Field[] = [
  { name: "access_key_id", label: "Access key ID", acceptsSecret: true },
  { name: "secret_access_key", label: "Secret access key", input: "secret" },
];

const OUTBOX: Field = { name: "outbox", label: "Outbox table" };

function port(usual: number): Field {
  return { name: "port", label: "Port", input: "number", example: String(usual) };
}

function database(label: string, usualPort: number, needsPassword = false): DefinitionType {
  const fields: Field[] = [
    HOST,
    port(usualPort),
    { name: "database", label: "Database", required: true },
    { ...USER, required: true },
    { ...PASSWORD, required: needsPassword },
    { name: "tls", label: "TLS", input: ["verify", "unverified", "off"] },
    CA,
  ];
  return { label, fields };
}

function withOutbox({ label, fields }: DefinitionType): DefinitionType {
  return { label, fields: [...fields, OUTBOX] };
}

export const TYPES: Record<"connections" | "channels", Record<string, DefinitionType>> = {
  connections: {
    postgres: withOutbox(database("PostgreSQL", 5432)),
    mysql: withOutbox(database("MySQL", 3306)),
    mssql: database("SQL Server", 1433, true),
    sqlite: {
      label: "SQLite",
      fields: [{ name: "path", label: "Path", required: true, example: "/srv/shop.db" }, OUTBOX],
    },
    file: { label: "Directory", fields: [{ name: "path", label: "Path", required: true, example: "/srv/export" }] },
    s3: {
      label: "Amazon S3",
      fields: [BUCKET, { name: "region", label: "Region", example: "us-east-1" }, ENDPOINT, PREFIX, ...ACCESS_KEY],
    },
    azure: {
      label: "Azure Storage",
      fields: [
        { name: "account", label: "Account", required: true },
        { name: "container", label: "Container", required: true },
        ENDPOINT,
        PREFIX,
        { name: "access_key", label: "Access key", input: "secret" },
        { name: "sas_token", label: "SAS token", input: "secret" },
        { name: "tenant_id", label: "Tenant ID" },
        { name: "client_id", label: "Client ID" },
        { name: "client_secret", label: "Client secret", input: "secret" },
      ],
    },
    gcs: { label: "Google Cloud Storage", fields: [BUCKET, ENDPOINT, PREFIX, ...ACCESS_KEY] },
    sftp: {
      label: "SFTP",
      fields: [
        HOST,
        port(22),
        { ...USER, required: true },
        { name: "host_key", label: "Host key", required: true, example: "ssh-ed25519 AAAA…" },
        PREFIX,
        { name: "private_key", label: "Private key", input: "secret" },
        PASSWORD,
      ],
    },
    http: {
      label: "HTTP",
      fields: [{ ...ENDPOINT, required: true }, USER, PASSWORD, { name: "token", label: "Token", input: "secret" }],
    },
  },
  channels: {
    email: {
      label: "Email",
      fields: [
        HOST,
        port(587),
        { name: "from", label: "From", required: true },
        { name: "to", label: "To", required: true, example: "ops@example.org, data@example.org" },
        USER,
        PASSWORD,
        { name: "tls", label: "TLS", input: ["", "starttls", "implicit", "off"] },
        CA,
      ],
    },
    slack: { label: "Slack", fields: [WEBHOOK_URL] },
    teams: { label: "Microsoft Teams", fields: [WEBHOOK_URL] },
    pagerduty: {
      label: "PagerDuty",
      fields: [{ name: "routing_key", label: "Routing key", input: "secret", required: true }],
    },
    webhook: {
      label: "Webhook",
      fields: [
        { name: "url", label: "URL", required: true, acceptsSecret: true },
        { name: "secret", label: "Signing key", input: "secret" },
      ],
    },
  },
};
