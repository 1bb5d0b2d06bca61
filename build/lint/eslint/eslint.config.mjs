// ESLint's recommended rules. build/fetch.sh copies this file next to the packages that it imports.

import js from "@eslint/js";
import globals from "globals";

export default [
  js.configs.recommended,
  // The console runs in a browser, and its tests pass functions to one.
  { files: ["**/console/**"], languageOptions: { globals: globals.browser } },
  { ignores: ["server/console/**"], languageOptions: { globals: globals.nodeBuiltin } },
];
