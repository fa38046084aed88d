//go:build unix

package main

import (
	"fmt"
	"maps"
	"runtime"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/starling-db/starling/internal/tools/bench"
	"github.com/starling-db/starling/test/bench/growth"
)

// Names of the suites.
const (
	ycsbSuite = "ycsb"
	bulkSuite = "bulk"
	sizeSuite = "size"
	apiSuite  = "api"
	appSuite  = "app"

	featuresSuite = "features"

	growthSuite    = "growth"
	queueSuite     = "queue"
	enduranceSuite = "endurance"
)

// Values of --conflict, spelled as every release accepts them.
const (
	conflictLWW          = "lww"
	conflictSiblings     = "siblings"
	conflictLinearizable = "linear"
)

var (
	// allWorkloads lists the workloads of the ycsb suite in print order.
	allWorkloads = []string{"a", "b", "c", "w"}
	// allMeasurements lists the measurements of all suites in print order.
	allMeasurements = slices.Concat(
		allWorkloads, []string{writesWithoutReads}, bulkMeasurements, sizeMeasurements, []string{rescanRows},
		apiMeasurements, appMeasurements)
)

// suitesByFlag maps each flag that applies to only some suites to those suites.
var suitesByFlag = map[string][]string{
	"floor": {ycsbSuite}, "nats": {ycsbSuite, appSuite}, "etcd": {ycsbSuite, appSuite}, "redis": {ycsbSuite, bulkSuite, appSuite},
	"workloads": {ycsbSuite}, "items": {ycsbSuite, apiSuite, appSuite}, "value-bytes": {ycsbSuite}, "distribution": {appSuite},
	"conflict": {ycsbSuite}, "rate": timedSuites, "production": {ycsbSuite, bulkSuite, apiSuite, appSuite, featuresSuite},
	"duration": concurrentSuites, "warmup": timedSuites, "clients": concurrentSuites, "after": {featuresSuite},
	"measure":    {bulkSuite, sizeSuite, apiSuite, appSuite, queueSuite},
	"small-rows": {bulkSuite}, "large-rows": {bulkSuite}, "import-rows": {bulkSuite},
	"rows": {sizeSuite}, "scan-rows": {sizeSuite}, "overwrites": {sizeSuite},
	"cache-mib": {sizeSuite}, "join-time": {sizeSuite}, "reclaim-time": {sizeSuite},

	"release": comparingSuites, "release-setting": comparingSuites, "only": comparingSuites,
	"nodes": comparingSuites, "runs": comparingSuites, "profile": comparingSuites,
	"base-items": {growthSuite}, "base-deleted": {growthSuite}, "base-buckets": {growthSuite}, "repeats": {growthSuite},
	"queue-rate": {queueSuite}, "queue-batch": {queueSuite}, "queue-duration": {queueSuite}, "queue-interval": {queueSuite},
	"node-items": {enduranceSuite}, "change-rate": {enduranceSuite}, "steady": {enduranceSuite}, "outage": {enduranceSuite},
}

// comparingSuites lists the suites that compare several stores.
var comparingSuites = []string{ycsbSuite, bulkSuite, sizeSuite, apiSuite, appSuite, featuresSuite}

// timedSuites lists the suites whose runs have a warm-up and a fixed duration.
var timedSuites = []string{ycsbSuite, sizeSuite, apiSuite, appSuite}

// concurrentSuites lists the suites in which a number of clients send requests for a fixed time.
var concurrentSuites = append(slices.Clone(timedSuites), featuresSuite)

// options holds the command-line flags.
type options struct {
	suite                                         string
	starlingBinary, releaseBinary, baselineBinary string
	redisBinary, natsBinary, etcdBinary           string
	onlyStores, workloads, measurements           []string
	settings, releaseSettings                     []string // extra flags for the nodes
	nodes, runs, maxProcs                         int
	duration, warmup                              time.Duration
	items, clients, valueBytes                    int
	conflict, distribution                        string
	rate                                          int // operations per second; 0 means no limit
	production                                    bool
	smallRows, largeRows, importRows              int
	rows, scanRows, overwritePasses               int
	cacheMiB                                      int
	joinTime, reclaimTime                         time.Duration
	scaling                                       scalingOptions
	keepData                                      bool
	jsonPath, profileDir, dir                     string

	// casePatterns holds --only in the features suite, cases the cases that it selects, and afterEvents --after.
	casePatterns, afterEvents []string
	cases                     []featureCase

	// stores lists the stores to measure, and binaries maps their names to executables.
	stores   []string
	binaries map[string]string
}

func (o *options) addCommonFlags(cmd *cobra.Command) {
	f := cmd.Flags()
	f.StringVar(&o.suite, "suite", ycsbSuite, "suite to run: ycsb, bulk, size, api, app, features, growth, queue or endurance")
	f.StringVar(&o.starlingBinary, "starling", "", "path of the starling binary (default: built by the script)")
	f.StringVar(&o.releaseBinary, "release", "", `starling binary to check for regressions against (the store "release")`)
	f.StringSliceVar(&o.settings, "setting", nil,
		"extra server setting for the current build, such as --item-cache-bytes=200MiB (repeatable)")
	f.StringSliceVar(&o.releaseSettings, "release-setting", nil, "extra server setting for the release (repeatable)")
	f.StringSliceVar(&o.onlyStores, "only", nil, "stores to measure: "+strings.Join(storeNames, ", ")+
		" (default: all of the suite that are installed, except linear, direct and transactions); "+
		"in the features suite, regular expressions for the cases to measure")
	f.IntVar(&o.nodes, "nodes", 3, "number of Starling nodes")
	f.IntVar(&o.maxProcs, "procs", 0, "GOMAXPROCS of each server; 0 divides the machine's cores evenly")
	f.IntVar(&o.runs, "runs", 5, "number of runs per measurement; the median is reported")
	f.StringVar(&o.dir, "dir", "", "data directory, which must not exist (default: a temporary directory)")
	f.BoolVar(&o.keepData, "keep", false, "keep the data and logs")
	f.StringVar(&o.jsonPath, "json", "", "write all results to this file")
	f.StringVar(&o.profileDir, "profile", "",
		"write CPU profiles of the current build's nodes to this directory, using one extra run per measurement")
}

func (o *options) addSuiteFlags(cmd *cobra.Command) {
	f := cmd.Flags()
	f.StringVar(&o.baselineBinary, "floor", "", "path of the baseline store's binary (default: built by the script)")
	f.StringVar(&o.redisBinary, "redis", "", "path of redis-server (default: found in PATH)")
	f.StringVar(&o.natsBinary, "nats", "", "path of nats-server (default: found in PATH)")
	f.StringVar(&o.etcdBinary, "etcd", "", "path of etcd (default: found in PATH)")
	f.StringSliceVar(&o.workloads, "workloads", []string{"c", "b", "a", "w"},
		"workloads, in the order in which they run")
	f.IntVar(&o.items, "items", 100_000, "number of items to load first; the app suite's default is 10000")
	f.StringVar(&o.distribution, "distribution", string(bench.Uniform), "distribution of the keys: uniform or zipfian")
	f.IntVar(&o.valueBytes, "value-bytes", 1024, "size of each value in bytes")
	f.DurationVar(&o.duration, "duration", 10*time.Second, "duration of each run; in the features suite, of each slice, by default "+
		defaultSlice.String())
	f.DurationVar(&o.warmup, "warmup", 2*time.Second, "warm-up time before each run")
	f.IntVar(&o.clients, "clients", 64, fmt.Sprint("number of concurrent clients; the features suite's default is ",
		defaultFeatureClients))
	f.StringSliceVar(&o.afterEvents, "after", nil, "events after which to repeat the reads: replacement, join or restart")
	f.StringVar(&o.conflict, "conflict", conflictLWW, "conflict policy of the bucket: lww, siblings or linear")
	f.IntVar(&o.rate, "rate", 0, "operations to start per second, at random intervals (default: no limit)")
	f.BoolVar(&o.production, "production", false,
		"run the nodes with TLS, access control, continuous backup and a memory limit of 1 GiB (Linux only)")
	f.StringSliceVar(&o.measurements, "measure", nil, "measurements, in the order in which they run: "+
		strings.Join(bulkMeasurements, ", ")+"; or "+strings.Join(allSizeMeasurements, ", ")+"; or "+
		strings.Join(apiMeasurements, ", ")+"; or "+strings.Join(appMeasurements, ", ")+"; or "+
		strings.Join(growth.QueueKinds, ", ")+"; or all (default: all, but in the size suite only "+
		strings.Join(defaultSizeMeasurements, ", ")+")")
	f.IntVar(&o.smallRows, "small-rows", 300_000, "number of 16-byte rows to load and to read")
	f.IntVar(&o.largeRows, "large-rows", 100_000, "number of 1 KiB rows to load")
	f.IntVar(&o.importRows, "import-rows", 1_000_000, "number of JSON rows to import")
	f.IntVar(&o.rows, "rows", 3_000_000, "number of 1 KiB rows to load first")
	f.IntVar(&o.scanRows, "scan-rows", 200_000, "maximum number of rows that each scan reads")
	f.IntVar(&o.overwritePasses, "overwrites", 3, "number of final passes that overwrite every row; 0 skips them")
	f.IntVar(&o.cacheMiB, "cache-mib", 32, "size of a node's block cache, and of its item cache, in MiB")
	f.DurationVar(&o.joinTime, "join-time", 30*time.Second, "time after which loaded-join is abandoned")
	f.DurationVar(&o.reclaimTime, "reclaim-time", 10*time.Minute, "maximum time that reclaim waits for disk space")
	o.scaling.addFlags(cmd)
	for name, suites := range suitesByFlag {
		flag := f.Lookup(name)
		flag.Usage = strings.Join(suites, ", ") + ": " + flag.Usage
	}
}

func usagef(format string, args ...any) error { return usageError{fmt.Errorf(format, args...)} }

// validateAndResolve validates the flags and fills in the values that derive from them.
func (o *options) validateAndResolve(cmd *cobra.Command) error {
	if suiteStores[o.suite] == nil {
		return usagef("--suite %s: want ycsb, bulk, size, api, app, features, growth, queue or endurance", o.suite)
	}
	for _, name := range slices.Sorted(maps.Keys(suitesByFlag)) {
		if cmd.Flags().Changed(name) && !slices.Contains(suitesByFlag[name], o.suite) {
			return usagef("--%s does not apply to --suite %s, only to %s",
				name, o.suite, strings.Join(suitesByFlag[name], " and "))
		}
	}
	if o.suite == featuresSuite {
		if err := o.resolveFeatures(cmd); err != nil {
			return err
		}
	}
	if err := o.checkValues(); err != nil {
		return err
	}
	if o.maxProcs == 0 {
		o.maxProcs = max(1, runtime.NumCPU()/o.nodes)
	}
	if err := o.resolveStores(); err != nil {
		return err
	}
	switch o.suite {
	case queueSuite:
		return o.resolveMeasurements(growth.QueueKinds)
	case apiSuite:
		if o.rows = o.items / queryItems; o.rows == 0 { // the number of partition keys
			return usagef("--items must be at least %d for the api suite", queryItems)
		}
		return o.resolveMeasurements(apiMeasurements)
	case appSuite:
		if o.rows = appItems; cmd.Flags().Changed("items") {
			o.rows = o.items
		}
		if o.rows < appGroups*appGroupItems {
			return usagef("--items must be at least %d for the app suite", appGroups*appGroupItems)
		}
		return o.resolveMeasurements(appMeasurements)
	case bulkSuite:
		return o.resolveMeasurements(bulkMeasurements)
	case sizeSuite:
		o.items, o.valueBytes = o.rows, largeValueBytes // for `starling bench`
		if len(o.measurements) == 0 {
			o.measurements = defaultSizeMeasurements
		}
		return o.resolveMeasurements(allSizeMeasurements)
	}
	for i, w := range o.workloads {
		o.workloads[i] = strings.ToLower(w)
		if !slices.Contains(allWorkloads, o.workloads[i]) {
			return usagef("--workloads: %q is none of a, b, c and w", w)
		}
	}
	return nil
}

func (o *options) checkValues() error {
	switch {
	case o.starlingBinary == "" || o.baselineBinary == "" && o.suite == ycsbSuite:
		return usagef("--starling is required, and so is --floor for the ycsb suite: use ./scripts/bench")
	case len(o.releaseSettings) > 0 && o.releaseBinary == "":
		return usagef("--release-setting requires --release")
	case o.nodes < 1 || o.nodes > 50:
		return usagef("--nodes %d: want 1 to 50", o.nodes)
	case o.maxProcs < 0 || o.overwritePasses < 0 || o.rate < 0:
		return usagef("--procs, --overwrites and --rate must not be negative")
	case !slices.Contains([]string{conflictLWW, conflictSiblings, conflictLinearizable}, o.conflict):
		return usagef("--conflict %s: want lww, siblings or linear", o.conflict)
	case o.distribution != string(bench.Uniform) && o.distribution != string(bench.Zipfian):
		return usagef("--distribution %s: want uniform or zipfian", o.distribution)
	case o.production && o.profileDir != "":
		return usagef("--profile cannot be combined with --production, because it does not use TLS")
	case min(o.runs, o.items, o.clients, o.valueBytes) < 1:
		return usagef("--runs, --items, --clients and --value-bytes must be at least 1")
	case min(o.smallRows, o.largeRows, o.importRows, o.rows, o.scanRows) < 1:
		return usagef("--small-rows, --large-rows, --import-rows, --rows and --scan-rows must be at least 1")
	case o.cacheMiB < 1:
		return usagef("--cache-mib must be at least 1")
	case o.joinTime < rampUpTime || o.reclaimTime < 0 || max(o.joinTime, o.reclaimTime) >= awaitTimeout:
		return usagef("--join-time must be at least %v, --reclaim-time not negative, and both less than %v",
			rampUpTime, awaitTimeout)
	case o.duration < time.Second && o.suite != featuresSuite || o.warmup < 0:
		return usagef("--duration must be at least 1s, --warmup not negative")
	}
	return o.scaling.validate()
}

// resolveFeatures applies the defaults of the features suite, selects its cases and validates --after.
func (o *options) resolveFeatures(cmd *cobra.Command) (err error) {
	if !cmd.Flags().Changed("duration") {
		o.duration = defaultSlice
	}
	if !cmd.Flags().Changed("clients") {
		o.clients = defaultFeatureClients
	}
	if o.duration < minSlice {
		return usagef("--duration must be at least %v for the features suite", minSlice)
	}
	o.casePatterns, o.onlyStores = o.onlyStores, nil
	if o.cases, err = selectFeatureCases(o.casePatterns, o.production); err != nil {
		return err
	}
	for i, event := range o.afterEvents {
		switch {
		case clusterEvents[event] == nil:
			return usagef("--after: %q is none of replacement, join and restart", event)
		case slices.Contains(o.afterEvents[:i], event):
			return usagef("--after: %s is listed twice", event)
		case o.nodes < numReplicas:
			return usagef("--after requires at least %d nodes", numReplicas)
		case len(readCases(o.cases)) == 0:
			return usagef("--after repeats only reads, which --only excludes")
		}
	}
	return nil
}

// resolveMeasurements validates --measure and --profile for the bulk, size, api, app and queue suites.
func (o *options) resolveMeasurements(all []string) error {
	if len(o.measurements) == 0 || slices.Equal(o.measurements, []string{"all"}) {
		o.measurements = all
	}
	for i, name := range o.measurements {
		switch {
		case !slices.Contains(all, name):
			return usagef("--measure: %q is none of %s", name, strings.Join(all, ", "))
		case slices.Contains(o.measurements[:i], name):
			return usagef("--measure: %s is listed twice", name)
		case runsOnCopy(name) && o.nodes < numReplicas:
			return usagef("--measure: %s requires at least %d nodes", name, numReplicas)
		}
	}
	starlingOnly := func(name string) bool { return o.suite != appSuite && !isBatchLoad(name) && !runsOnPebble(name) }
	supported := slices.DeleteFunc(slices.Clone(all), starlingOnly)
	isSupported := func(name string) bool { return slices.Contains(supported, name) }
	if !slices.ContainsFunc(o.stores, isStarling) && !slices.ContainsFunc(o.measurements, isSupported) {
		return usagef("--only: these stores support only the measurements %s", strings.Join(supported, ", "))
	}
	if o.profileDir != "" && !slices.Contains(o.stores, storeStarling) {
		return usagef("--profile requires the store %s, which --only excludes", storeStarling)
	}
	return nil
}
