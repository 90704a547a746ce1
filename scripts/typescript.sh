# Builds the TypeScript client outside the checkout. Sourced by the scripts that lint, test or measure it, after
# `scripts/setup --typescript`.
# shellcheck shell=bash

# Copies the client to DIRECTORY/clients/typescript, with its packages and the protos, and builds it there.
#   stage_typescript DIRECTORY
stage_typescript() {
    tar -c -C "$ROOT" --exclude={dist,generated,node_modules} clients/typescript | tar -x -C "$1"
    ln -sfn "$ROOT/proto" "$1/proto"
    ln -s "$CACHE/typescript/node_modules" "$1/clients/typescript"
    npm run --silent --prefix "$1/clients/typescript" build
}
