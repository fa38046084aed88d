# Sourced by scripts/test and scripts/lint, in the root of the repository.

scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT

# All steps use the same build flags so that they share the build cache. No test needs debug
# information. The compiler, the linker and vet trade memory for speed, which -toolexec limits to them.
GOFLAGS="$(go env GOFLAGS) -trimpath '-toolexec=env GOGC=400' '-gcflags=all=-dwarf=false -l'"
# Inlining takes a third of the compile time, so -l disables it. It stays enabled for the packages
# in which tests spend most of their time or count allocations.
for pattern in std github.com/klauspost/... github.com/starling-db/starling/{causal,ring,client,internal/transport/{wire,peerwire}}; do
  GOFLAGS+=" -gcflags=$pattern=-dwarf=false"
done
# The tag enables the checks of internal/base/invariants, also in the servers that tests build.
GOFLAGS+=" -tags=starling_invariants"
export GOFLAGS CGO_ENABLED=0

# step NAME COMMAND... runs a command and prints its name and duration. It exits if the command fails,
# unless $failed_steps names a file in which to record the failure.
failed_steps=
step() {
  local name=$1 started=$SECONDS status=0
  shift
  echo "=== $name"
  "$@" </dev/null 2>&1 | tee -a "$scratch/log" || status=$?
  if [ "$status" -ne 0 ]; then
    echo "--- FAILED: $name ($((SECONDS - started)) s, status $status)" >&2
    [ -n "$failed_steps" ] || exit 1
    echo "$name" >>"$failed_steps"
    return
  fi
  echo "--- ok: $name ($((SECONDS - started)) s)"
}
