/** Reads an OpenAPI document from standard input, and writes TypeScript types for its schemas to the given file. */

import { writeFileSync } from "node:fs";
import { json } from "node:stream/consumers";
import openapiTS, { astToString } from "openapi-typescript";

const types = await openapiTS(await json(process.stdin), { defaultNonNullable: false });
writeFileSync(process.argv[2], "/** Generated from the OpenAPI document by `make console`. Do not edit. */\n\n" + astToString(types));
