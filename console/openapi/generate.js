/** Reads an OpenAPI document from standard input, and writes TypeScript types for its schemas to the given file. */

import { writeFileSync } from "node:fs";
import { json } from "node:stream/consumers";
import openapiTS, { astToString } from "openapi-typescript";

const HEADER = "/** Generated from the OpenAPI document by `make console`. Do not edit. See src/logmq/wire/http. */\n\n";

const types = await openapiTS(await json(process.stdin), { defaultNonNullable: false });
// Without comments, the file does not become stale when only a docstring changes.
writeFileSync(process.argv[2], HEADER + astToString(types, { formatOptions: { removeComments: true } }));
