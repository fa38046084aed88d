package cli

import "maps"

// probes is a set of flag tests. Each key is a flag with its arguments. Each value is evidence that
// the command honors the flag: text that appears in its output or requests (as compact JSON) only
// if the flag is given. See commandRun.run for variables such as $DIR.
type probes map[string]string

func all(groups ...probes) probes {
	merged := probes{}
	for _, p := range groups {
		maps.Copy(merged, p)
	}
	return merged
}

// testedIn returns probes that mark flags as tested in another file. That file must mention each
// flag.
func testedIn(file string, flags ...string) probes {
	p := probes{}
	for _, flag := range flags {
		p[flag] = testedInPrefix + file
	}
	return p
}

const (
	testedInPrefix = "tested in "
	// accepted marks a flag whose effect this test cannot observe. The command only has to accept
	// it.
	accepted = "accepted"
)

// flagCase describes one command.
type flagCase struct {
	// args are the arguments and flags that make the command run.
	args string
	// rejects lists the global flags and output formats that the command must reject. It must honor
	// all others.
	rejects string
	// flags has a probe for each local flag, and may replace the standard probes of global flags.
	flags probes
	// settings is true if the command has the node configuration flags (config.AddFlags). They need
	// no probes, because node/config tests them.
	settings bool
}

const (
	noCluster = "addr datacenter cert-dir token-file timeout"
	onItem    = `"bucket":"other"`
	allLevel  = `{"level":"LEVEL_ALL"}`
)

var (
	bucketProbes = probes{"--bucket other": onItem}
	// bucketArgument is for commands in which --bucket replaces a positional argument.
	bucketArgument = testedIn("bucketflag_test.go", "--bucket")
	itemProbes     = all(bucketProbes, probes{"--sort s": `"sortKey":"cw=="`})
	modeProbes     = probes{
		"--consistency all": allLevel,
		"--sloppy":          "QUORUM_MODE_SLOPPY",
		"--strict":          "QUORUM_MODE_STRICT",
		"--datacenter eu":   `"datacenter":"eu"`,
	}
	readProbes  = all(modeProbes, probes{"--read all": `"r":` + allLevel})
	writeProbes = all(modeProbes, probes{
		"--write all":         `"w":` + allLevel,
		"--durability memory": "DURABILITY_MEMORY",
	})
	explainProbes   = probes{"--explain": "coordinated by", "--explain -o raw": "coordinated by"}
	ttlProbes       = probes{"--ttl 7h": `"ms":"25200000"`, "--keep-ttl": `"keep":{}`}
	sessionProbes   = testedIn("session_test.go", "--session")
	contextProbes   = probes{"--context $CONTEXT": `"context":`}
	conditionProbes = probes{
		"--if-absent":              `"absent":true`,
		"--if-present":             `"present":true`,
		"--if-value v":             `"condition":{"value":"dg=="}`,
		"--fence 0000000000000005": `"fence":"5"`,
		"--fence=":                 "token must be 16 hex digits",
		"--if-version=":            "must be HLC@ACTOR",

		"--if-version 0000000000000002@0000000000000001": `"version":{"actor":"1","hlc":"2"}`,
	}
	changeProbes = all(itemProbes, writeProbes, explainProbes, conditionProbes)
	storeProbes  = all(changeProbes, ttlProbes,
		probes{"--file $DIR/rows.csv": "--file and VALUE are mutually exclusive"})
	numberProbes = all(itemProbes, ttlProbes, probes{"--if-at-least 3": `"atLeast":"3"`})
	localProbes  = probes{"--local": `"local":true`}
	scopeProbes  = probes{"--node nobody": "nobody", "--partition 99999": "99999"}
	policyProbes = probes{
		"--read all": `"r":` + allLevel, "--write all": `"w":` + allLevel, "--durability memory": "DURABILITY_MEMORY",
		"--ttl 7h": `"25200000"`, "--rpo 7s": `"rpoMs":"7000"`, "--rto 7s": `"rtoMs":"7000"`,
	}
	permissionProbes = probes{"--bucket other": onItem, "--prefix p": `"prefix":"cA=="`}
	holderProbes     = all(bucketProbes, probes{"--token 1": "token must be 16 hex digits"})
	acquireProbes    = all(bucketProbes, probes{"--ttl 7h": `"ms":"25201000"`})
	archiveProbes    = all(probes{"--key $DIR/missing": "/missing"}, testedIn("backup_archive_test.go", "--credentials"),
		s3Probes)
	s3Probes = probes{
		"--credentials-source container": "requires an s3:// location",
		"--archive-ca $DIR/ca":           "requires an s3:// location",
	}
	issueProbes  = probes{"--dir $DIR/missing": "/missing", "--days 0": "must be at least 1", "--out $NEW-out": "-out"}
	configProbes = probes{"--config $DIR/other.yaml": "other.yaml"}
	scriptCase   = flagCase{rejects: noCluster + " json", flags: probes{"--no-descriptions": "__completeNoDesc"}}

	collectionWriteProbes = all(probes{"--bucket other": `bucket "other"`}, writeProbes, explainProbes)
)

// flagCases has an entry for every command. Commands that would start servers or processes have
// arguments that make them fail early.
var flagCases = map[string]flagCase{
	"set":    {args: "k v", flags: all(sessionProbes, storeProbes, readProbes)},
	"put":    {args: "k v", flags: all(sessionProbes, storeProbes, contextProbes)},
	"delete": {args: "k", flags: all(sessionProbes, changeProbes, contextProbes, readProbes)},
	"touch": {args: "n -b counts --ttl 1d", flags: all(itemProbes, readProbes, writeProbes, explainProbes, probes{
		"--ttl 7h": `"ms":"25200000"`,
	})},
	"get": {args: "twins", flags: all(sessionProbes, itemProbes, readProbes, explainProbes, probes{
		"--siblings latest --file $DIR/missing/value": "/missing", "--file $NEW -o raw": "cannot be combined with -o",
	})},
	"number add":       {args: "n 1 -b counts", flags: numberProbes},
	"number subtract":  {args: "n 1 -b counts", flags: numberProbes},
	"counter add":      {args: "n 1", flags: all(sessionProbes, itemProbes, writeProbes, explainProbes)},
	"counter subtract": {args: "n 1", flags: all(sessionProbes, itemProbes, writeProbes, explainProbes)},
	"counter get":      {args: "n", flags: all(sessionProbes, itemProbes, readProbes)},
	"element add":      {args: "k e", flags: all(sessionProbes, collectionWriteProbes, ttlProbes)},
	"element remove":   {args: "k e", flags: all(sessionProbes, collectionWriteProbes, readProbes)},
	"element list":     {args: "twins -b default", flags: all(bucketProbes, readProbes)},
	"element has":      {args: "k e", flags: all(sessionProbes, bucketProbes, readProbes)},
	"map set":          {args: "k f v", flags: all(sessionProbes, collectionWriteProbes, ttlProbes)},
	"map remove":       {args: "k f", flags: all(sessionProbes, collectionWriteProbes, readProbes)},
	"map get":          {args: "twins -b default", flags: all(sessionProbes, bucketProbes, readProbes)},
	"query": {args: "default twins", flags: all(bucketArgument, readProbes, explainProbes, probes{
		"--index i": `"index":"i"`,
		"--from a":  `"from":"YQ=="`, "--to z": `"to":"eg=="`, "--prefix p": `"from":"cA=="`,
		"--limit 7": `"limit":7`, "--reverse": `"reverse":true`, "--explain -o json": "coordinated by",
	})},
	"scan": {flags: all(bucketArgument, readProbes, probes{
		"--limit 7": `"limit":"7"`, "--keys-only": `"keysOnly":true`,
	}, testedIn("testdata/scenarios/listing.txt", "--prefix"))},
	"watch": {args: "default", flags: all(bucketArgument, probes{
		"--from 1s": `"fromMs":`, "--prefix p": `"prefix":"cA=="`,
	})},
	"ring": {args: "k", flags: bucketProbes},
	"import": {args: "rows $DIR/rows.csv --partition-key id --state $NEW", flags: all(writeProbes, probes{
		"--partition-key name": `"partitionKey":"YW5u"`, "--sort-key name": `"sortKey":"YW5u"`,
		"--format json": "invalid character",
	}, testedIn("import_export_test.go", "--state", "--workers", "--batch", "--patience",
		"--keep-siblings", "--no-create"),
		testedIn("import_test.go", "--quotes", "--skip-rows"), testedIn("alias_test.go", "--retry-timeout"),
		bucketArgument)},
	"export": {args: "counts", flags: all(bucketArgument, readProbes,
		testedIn("import_export_test.go", "--file", "--state", "--resume", "--force"),
		testedIn("permissions_test.go", "--prefix"),
		testedIn("testdata/scenarios/listing.txt", "--siblings"))},
	"bench": {args: "--items 1 --load-only", flags: all(readProbes, writeProbes, probes{
		"--bucket other": onItem, "--replicas 7": "choose another --bucket", "--seed 2": accepted,
		"--json -o raw": "cannot be combined",
		"--read all --load-only=false --workload c --rate 10 --duration 1s --warmup 0s": `"r":` + allLevel,
		"--read all": accepted, // a run with --load-only reads nothing
	}, testedIn("bench_test.go", "--workload", "--distribution", "--items", "--value-bytes", "--clients",
		"--connections", "--duration", "--warmup", "--rate", "--even", "--conflict", "--load-only", "--skip-load",
		"--max-errors"))},

	"txn write":  {args: "$DIR/deposit.json", flags: probes{"--token t": `"token":"dA=="`}},
	"txn get":    {args: "$DIR/accounts.json", rejects: "raw"},
	"txn status": {args: "t"},

	"lease acquire": {args: "$NEW", flags: all(acquireProbes, probes{"--label me -o json": `"label":"me"`},
		testedIn("lease_test.go", "--wait"))},
	"lease run": {args: "job -- $DIR/missing",
		flags: all(testedIn("lease_run_test.go", "--ttl"), testedIn("lease_test.go", "--label", "--wait"),
			probes{"--bucket other": accepted})}, // it shares these flags with lease acquire
	"lease renew": {args: "held --token $TOKEN", rejects: "raw",
		flags: all(holderProbes, probes{"--ttl 7h": `"ms":"25201000"`})},
	"lease release": {args: "free --token $TOKEN", flags: holderProbes},
	"lease show":    {rejects: "raw", flags: bucketProbes},

	"bucket create": {args: "probe", flags: all(bucketArgument, policyProbes, probes{
		"--replicas 2": `"n":2`, "--conflict lww": "CONFLICT_POLICY_LWW",
	})},
	"bucket alter": {args: "probe -r one", flags: all(bucketArgument, policyProbes)},
	"bucket drop":  {args: "probe", flags: bucketArgument},
	"bucket list":  {},

	"index create": {args: "default probe /a", flags: bucketArgument},
	"index drop":   {args: "default probe", flags: bucketArgument},
	"index list":   {args: "default", flags: bucketArgument},

	"status":     {flags: all(localProbes, probes{"--partitions": `"partitions":true`})},
	"hints":      {rejects: "raw", flags: localProbes},
	"doctor":     {},
	"debug slow": {rejects: "raw", flags: localProbes},
	"debug conflicts": {
		rejects: "raw", flags: probes{"--bucket other": `"sampleBucket":"other"`},
	},
	"debug bundle": {args: "$DIR/missing/bundle.zip", flags: testedIn("bundle_test.go", "--anonymous", "--profiles")},
	"repair":       {rejects: "raw", flags: all(bucketArgument, scopeProbes, testedIn("task_test.go", "--detach"))},
	"verify": {rejects: "raw",
		flags: all(bucketArgument, probes{"--node nobody": "nobody"}, testedIn("repair_test.go", "--partition"))},
	"task list":   {rejects: "raw", flags: localProbes},
	"task show":   {args: "t", rejects: "raw"},
	"task wait":   {args: "t", rejects: "raw"},
	"task cancel": {args: "t"},

	"cluster status":      {},
	"cluster history":     {rejects: "raw"},
	"cluster plan":        {},
	"cluster abort":       {},
	"cluster unstage":     {},
	"cluster rotate-keys": {},
	"cluster leave":       {args: "n1"},
	"cluster replace":     {args: "n1"},
	"cluster weight":      {args: "n1 2"},
	"cluster zone":        {args: "n1 z"},
	"cluster partitions":  {args: "512"},
	"cluster replicas":    {args: "default 1", flags: bucketArgument},
	"cluster apply":       {flags: testedIn("cluster_test.go", "--detach")},
	"cluster join":        {args: "n2", flags: probes{"--zone z": `"zone":"z"`, "--weight 7": `"weight":7`}},
	"cluster remove":      {args: "n1", flags: probes{"--force": `"force":true`}},
	"cluster skip":        {args: "n1", flags: probes{"--force": `"force":true`, "--accept-loss": `"acceptLoss":true`}},
	"cluster recover":     {args: "n1 --unsafe", flags: probes{"--unsafe=false": "add --unsafe"}},
	"cluster scale": {args: "s=1 --wait 0s", flags: all(probes{
		"--leave-only":    accepted,
		"--timeout 300ms": accepted, // the command retries calls that time out
	},
		testedIn("cluster_scale_test.go", "--dry-run", "--wait"))},

	"user list":     {},
	"user grant":    {args: "app read --bucket default", flags: permissionProbes},
	"user revoke":   {args: "app read --bucket default", flags: permissionProbes},
	"user key":      {args: "app", flags: testedIn("accesskey_test.go", "--ttl")},
	"user token":    {args: "app", flags: testedIn("../../test/proctest/login_test.go", "--ttl")},
	"user password": {args: "app", flags: probes{"--remove": accepted}},
	"login":         {args: "app --cert-dir $DIR/anybody"},
	"logout":        {args: "--cert-dir $DIR/anybody", rejects: "addr datacenter token-file timeout"},

	"user revoke-token": {args: "01a3185c50001f0e6b52c7d9a4e3b7c1@app"},

	"backup enable":  {},
	"backup disable": {},
	"backup now":     {flags: probes{"--output raw": accepted}},
	"backup status":  {flags: probes{"--output raw": accepted}}, // the same text as the table
	"backup init": {args: "$NEW --key $DIR/key", rejects: "addr datacenter cert-dir token-file",
		flags: all(s3Probes, probes{
			"--key $NEW-key": "-key.", "--credentials $DIR/creds": "/creds", "--timeout 1m": accepted,
		})},
	"backup verify": {args: "$DIR/archive --key $DIR/key", rejects: noCluster + " raw",
		flags: all(archiveProbes, testedIn("backup_archive_test.go", "--data"))},
	"backup list": {args: "$DIR/archive --key $DIR/key", rejects: noCluster, flags: archiveProbes},
	"backup prune": {args: "$DIR/archive --key $DIR/key", rejects: noCluster,
		flags: all(archiveProbes, probes{"--lock 14d": "--lock requires --apply"},
			testedIn("backup_usage_test.go", "--keep"), testedIn("backup_archive_test.go", "--apply"))},
	"backup copy": {args: "$DIR/archive $NEW --key $DIR/key", rejects: noCluster + " raw",
		flags: all(archiveProbes, testedIn("backup_archive_test.go", "--to-credentials"),
			testedIn("backup_s3_test.go", "--to-credentials-source", "--to-archive-ca"))},
	"backup keep": {args: "$DIR/archive --key $DIR/key", rejects: noCluster + " raw", flags: all(archiveProbes, probes{
		"--daily 7": "7 days", "--monthly 7": "7 months", "--remove unheard": "unheard",
		"--lock 14d": "--lock requires an S3 bucket", "--name n": "--name requires a TIME",
		"--cluster 00": "--cluster 00",
	})},
	"restore": {args: "default --at latest --to new", flags: all(bucketArgument, restoreAllFlags, probes{
		"--at soon": "soon", "--to newer": `"newer"`, "--prefix p": `"prefix":"cA=="`,
		"--cluster 00ff": "00ff", "--apply": `"apply":true`, "--allow-partial": `"allowPartial":true`,
	})},
	"undo": {args: "default --from 2026-05-04T12:03:00Z --to 2026-05-04T12:10:00Z", flags: all(bucketArgument, probes{
		"--from soon": "soon", "--to soon": "soon", "--prefix p": `"prefix":"cA=="`,
		"--fence 0000000000000007": `"fence":"7"`, "--apply": `"apply":true`,
	})},
	"drill list": {rejects: "raw", flags: probes{"--limit 7": `"limit":7`, "--cluster 00ff": "00ff"}},
	"drill restore": {args: "missing", rejects: "raw",
		flags: all(bucketArgument, testedIn("drill_test.go", "--rpo", "--rto"))},
	"drill failover": {args: "n9 --fault pause", rejects: "raw",
		flags: testedIn("drill_failover_test.go", "--fault", "--duration", "--how", "--for")},

	"cert init": {args: "--dir $NEW", rejects: noCluster,
		flags: probes{"--dir $NEW-probe": "-probe", "--cluster shop": "--cluster shop"}},
	"cert node": {args: "n --dir $DIR/certs --out $NEW", rejects: noCluster,
		flags: all(issueProbes, testedIn("cert_test.go", "--host"))},
	"cert client": {args: "app --dir $DIR/certs --out $NEW", rejects: noCluster, flags: issueProbes},
	"cert show":   {rejects: "addr datacenter token-file timeout"},
	"cert token": {args: "--dir $DIR/certs --name n", rejects: "datacenter cert-dir token-file timeout",
		flags: all(testedIn("../../test/proctest/changeca_test.go", "--host"), probes{
			"--dir $DIR/missing": "/missing", "--name=": "--name is required", "--valid 0s": "must be positive",
			"--addr portless": "must be host:port",
		})},

	"health": {args: "--http-addr portless", rejects: "datacenter token-file", flags: all(
		testedIn("health_test.go", "--addr", "--http-addr", "--settled", "--wait", "--timeout"),
		testedIn("../../test/proctest/tls_test.go", "--cert-dir"))},
	"server":      {args: "--config $DIR/missing", rejects: noCluster, settings: true, flags: configProbes},
	"doctor node": {args: "--config $DIR/missing", rejects: noCluster, settings: true, flags: configProbes},
	"dev": {args: "--nodes 0", rejects: noCluster + " json raw", flags: all(
		probes{"--verbose": accepted, "--api-cors-origins localhost": "invalid origin"},
		testedIn("dev_test.go", "--dir", "--archive", "--nodes", "--datacenters", "--ephemeral"))},
	"tour": {args: "--pause -1s", rejects: noCluster + " json raw",
		flags: testedIn("tour_test.go", "--dir", "--keep", "--pause")},
	"kubernetes controller": {args: "starling", rejects: noCluster + " json raw", flags: all(
		probes{"--http-addr portless": "must be host:port", "--host h": "--host requires --issue-certs"},
		testedIn("../../deploy/helm/templates/controller.yaml", "--issue-certs"))},
	// Outside a pod, the command fails before it connects to the cluster.
	"kubernetes prepare": {args: "starling starling --replicas 1", rejects: "json raw", flags: probes{
		"--replicas 0": "must be at least 1", "--addr a:1": accepted, "--datacenter eu": accepted,
		"--cert-dir $DIR/certs": accepted, "--token-file $DIR/token": accepted, "--timeout 1m": accepted,
	}},
	"man":     {args: "$DIR/rows.csv", rejects: noCluster},
	"version": {rejects: noCluster},
	"help":    {rejects: noCluster + " json", flags: probes{"--output raw": accepted}},

	"completion bash":       scriptCase,
	"completion fish":       scriptCase,
	"completion powershell": scriptCase,
	"completion zsh":        scriptCase,
}
