/** The part of the Standard Schema interface that this library uses. Zod, Valibot and ArkType implement it. */
export interface Schema<Input = unknown, Output = Input> {
  readonly "~standard": {
    readonly validate: (value: unknown) => Validation<Output> | Promise<Validation<Output>>;
    readonly types?: { readonly input: Input; readonly output: Output } | undefined;
  };
}

export type Validation<Output> =
  { readonly value: Output; readonly issues?: undefined } | { readonly issues: readonly Issue[] };

interface Issue {
  readonly message: string;
  readonly path?: readonly (PropertyKey | { readonly key: PropertyKey })[] | undefined;
}

export function describeIssues(issues: readonly Issue[]): string {
  const describe = ({ message, path = [] }: Issue): string => {
    const keys = path.map((segment) => String(typeof segment === "object" ? segment.key : segment));
    return `${["input", ...keys].join(".")}: ${message}`;
  };
  return issues.map(describe).join("; ");
}
