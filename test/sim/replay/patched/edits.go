package patched

import (
	_ "embed" // for the added files
	"fmt"
	"go/version"
	"maps"
	"path/filepath"
	"strings"

	"github.com/starling-db/starling/test/sim/overlay"
)

// verifiedRelease is the Go release that the patch was written for. The other releases of its series get
// the patch if every anchor matches.
const verifiedRelease = "go1.27.5"

// The files that the patch adds to the standard library.
var (
	//go:embed testdata/runtime.go
	runtimeSource string
	//go:embed testdata/maps.go
	mapsSource string
	//go:embed testdata/sysrand.go
	sysrandSource string
)

// after returns an edit that inserts code after anchor.
func after(file, anchor, code string) overlay.Edit {
	return overlay.Edit{File: file, Anchor: anchor, Replacement: anchor + " " + code}
}

func replace(file, anchor, code string) overlay.Edit {
	return overlay.Edit{File: file, Anchor: anchor, Replacement: code}
}

func hashWithoutAddresses(file string) overlay.Edit {
	return overlay.Edit{
		File: "internal/runtime/maps/" + file, Anchor: "typ.Hasher(", Replacement: "replayHash(typ, ", Everywhere: true,
	}
}

// hashWordsWithoutAddresses edits the functions for keys of 32 or 64 bits, which bypass the type's hasher. They must
// agree with replayHash, because a table rehashes its keys with that function when it grows.
func hashWordsWithoutAddresses(file string) overlay.Edit {
	const anchor = "if memHashAESImplemented && UseAeshash {"
	return overlay.Edit{
		File: "internal/runtime/maps/" + file, Anchor: anchor,
		Replacement: "if typ.Key.Pointers() { hash = m.seed } else " + anchor, Everywhere: true,
	}
}

func drawFrom(source, file string) overlay.Edit {
	return replace(file, "//go:linkname runtime_rand runtime.rand", "//go:linkname runtime_rand runtime."+source)
}

// standardLibraryEdits remove each source of variation between two runs of a bubble.
var standardLibraryEdits = []overlay.Edit{
	// The order of goroutines.
	after("runtime/synctest.go", "\tlockInit(&bubble.timers.mu, lockRankTimers)", "; replayBegin(bubble); defer replayEnd()"),
	after("runtime/proc.go", "func runqput(pp *p, gp *g, next bool) {", "if replayHold(gp) { return }"),
	after("runtime/proc.go", "func schedule() {", "replayDispatch()"),
	after("runtime/proc.go", "func gosched_m(gp *g) {", "if replayOwns(gp) { replayYield(gp) }"),
	after("runtime/coro.go", "setGNoWB(&mp.curg, gnext)", "; replaySwitch(gnext)"),

	// The choice among ready cases, and the order of timers that are due at the same instant.
	after("runtime/select.go", "j := cheaprandn(uint32(norder + 1))",
		"; if replayOwns(gp) { j = uint32(replayNext(&replay.random) % uint64(norder+1)) }"),
	after("runtime/time.go", "t.rand = cheaprand()",
		"; if replay.bubble != nil { t.rand = uint32(replayNext(&replay.random)) }"),
	// A select statement starts its timers in the order of their addresses.
	replace("runtime/select.go", "\tblockTimerChan(c)", ""),
	after("runtime/select.go", "nextp = &gp.waiting",
		"; for _, i := range pollorder { if c := scases[i].c; c.timer != nil { blockTimerChan(c) } }"),

	// sync.Mutex measures starvation in real time.
	after("runtime/sema.go", "func internal_sync_nanotime() int64 {", "if replayOwns(getg()) { return replay.bubble.now }"),
	// A garbage collection empties the pools that are registered.
	replace("sync/pool.go", "allPools = append(allPools, p)", ""),

	// Maps read the generator without advancing it, so a trace line that formats one leaves the run unchanged.
	after("runtime/rand.go", "func rand() uint64 {",
		"if replayOwns(getg()) { return replayMix(^replay.random) }; return systemRand() }\n"+
			"//go:nosplit\n//go:linkname systemRand\nfunc systemRand() uint64 {"),
	after("runtime/rand.go", "func maps_rand() uint64 {", "if !replayOwns(getg()) { return 1 }"),
	replace("internal/runtime/maps/runtime.go", "bootstrapRand runtime.bootstrapRand", "bootstrapRand runtime.replayHashKey"),
	hashWithoutAddresses("map.go"),
	hashWithoutAddresses("table.go"),
	hashWithoutAddresses("runtime.go"),
	hashWordsWithoutAddresses("runtime_fast32.go"),
	hashWordsWithoutAddresses("runtime_fast64.go"),
	// Keys with equal hashes must fit into one table.
	replace("internal/runtime/maps/table.go", "const maxTableCapacity = 1024", "const maxTableCapacity = 8192"),
	after("internal/runtime/maps/table.go", "m.installTableSplit(t, left, right)",
		`; if left.used == 0 || right.used == 0 { fatal("replay: a map has over 7,000 keys that hold addresses") }`),

	// Random numbers. The names of temporary files must still differ between processes.
	drawFrom("replayRand", "math/rand/rand.go"),
	drawFrom("replayRand", "math/rand/v2/rand.go"),
	drawFrom("replayRand", "hash/maphash/maphash.go"),
	drawFrom("systemRand", "os/tempfile.go"),
	after("crypto/internal/sysrand/rand.go", "func Read(b []byte) {", "if replayRead(b) { return }"),
}

// patchStandardLibrary returns the runtime patch. It fails if the patch does not fit the toolchain.
func patchStandardLibrary(tools overlay.Toolchain) (overlay.Files, error) {
	if version.Lang(tools.Version) != version.Lang(verifiedRelease) {
		return nil, fmt.Errorf("the runtime patch is for %s, not for %s", verifiedRelease, tools.Version)
	}
	if strings.HasPrefix(tools.Root, tools.ModuleCache+string(filepath.Separator)) {
		return nil, fmt.Errorf("an overlay cannot change a toolchain in the module cache; install %s instead", verifiedRelease)
	}
	std := filepath.Join(tools.Root, "src")
	files := overlay.Files{}
	if err := files.Apply(std, standardLibraryEdits); err != nil {
		return nil, fmt.Errorf("the runtime patch for %s does not fit %s: %w", verifiedRelease, tools.Version, err)
	}
	maps.Copy(files, overlay.Files{
		filepath.Join(std, "runtime/replay.go"):                 runtimeSource,
		filepath.Join(std, "internal/runtime/maps/replay.go"):   mapsSource,
		filepath.Join(std, "crypto/internal/sysrand/replay.go"): sysrandSource,
	})
	return files, nil
}

// bubbleFile calls Isolate only in a replay's build, because the public package clienttest depends on it.
const bubbleFile = "internal/testcluster/bubble/bubble.go"

var moduleEdits = []overlay.Edit{
	replace(bubbleFile, "w.run(t, f)", "replay.Isolate(t, func() { w.run(t, f) })"),
	// The real use of CPU and memory would change the sizes of responses.
	replace("node/telemetry/metrics.go",
		"collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}),",
		"collectors.NewBuildInfoCollector(),"),
	after("node/activity/process.go", "func readProcessUsage() processUsage {", "return processUsage{}"),
}

// patchModule adds the edits of this module's files.
func patchModule(root string, files overlay.Files) error {
	if err := files.Apply(root, moduleEdits); err != nil {
		return fmt.Errorf("update the anchor in test/sim/replay/patched: %w", err)
	}
	files.Import(filepath.Join(root, bubbleFile), overlay.Module+"/"+replayDir)
	return nil
}
