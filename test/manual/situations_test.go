//go:build unix

package manual

// situations prepares the pages that need more than a new dev cluster.
var situations = map[string]func(*reader){
	"docs/concepts/conflicts.md":       prepareConflicts,
	"docs/concepts/replication.md":     func(r *reader) { r.startNodes(twoRegions) },
	"docs/operate/alerts.md":           prepareAlerts,
	"docs/operate/backup.md":           prepareBackup,
	"docs/operate/console.md":          prepareUsers,
	"docs/operate/drills.md":           prepareDrills,
	"docs/operate/encryption.md":       prepareEncryption,
	"docs/operate/evacuation.md":       prepareEvacuation,
	"docs/operate/failure-recovery.md": prepareRecovery,
	"docs/operate/install.md":          prepareInstall,
	"docs/operate/multi-datacenter.md": func(r *reader) { r.startDev("--datacenters", "2") },
	"docs/operate/quotas.md":           prepareUsers,
	"docs/operate/scaling.md":          prepareScaling,
	"docs/operate/self-healing.md":     prepareSelfHealing,
	"docs/operate/troubleshooting.md":  prepareTroubleshooting,
	"docs/operate/upgrading.md":        prepareUpgrading,
	"docs/reference/s3.md":             prepareS3,
}

const twoRegions = "eu/eu1 eu/eu2 eu/eu3 us/us1 us/us2 us/us3"

func prepareConflicts(r *reader) {
	r.startNodes("n1")
	r.do(`starling bucket create carts -n 1
starling put ann tea -b carts
starling put ann milk -b carts
starling get ann -b carts -o json`)
	r.runThrough("debug conflicts", "ann")
}

func prepareAlerts(r *reader) {
	r.startNewcomers(r.startNodes("n1 n2 n3"), "n4 n5")
}

func prepareScaling(r *reader) {
	r.startNewcomers(r.startNodes("n1 n2 n3"), "n6 n7")
	r.replace("PLAN", `"$(starling cluster plan 2>&1 | sed -n 's/.*run starling cluster apply //p' | grep .)"`)
}

// prepareUsers makes the reader the administrator of a cluster with TLS.
func prepareUsers(r *reader) {
	r.ownNetwork()
	r.do(`starling cert init
starling server --certs certs --bootstrap-expect 1
export STARLING_CERT_DIR=certs
ready`)
	r.replace("user password ann", "user password ann <<<'correct horse battery'")
}

// prepareBackup makes a bad deployment. The page's times become those around it, and TestBackupGuide
// runs the relative times in fake time.
func prepareBackup(r *reader) {
	r.ownNetwork()
	r.runThrough("starling server")
	r.do("ready")
	r.runThrough("backup enable")
	r.do(`starling bucket create notes -n 1
starling bucket create tags -n 1 --conflict merge
starling set note:42 good -b notes
starling set note:7 private -b notes
starling element add user:42 red -b tags
from=$(now)
starling set note:42 bad -b notes
starling delete user:42 --all -b tags
to=$(now)
archived notes $to`)
	endpoint := "?endpoint=" + r.startS3("backup")
	r.replace("2026-05-04T12:03:00Z", "$from", "2026-05-04T12:10:00Z", "$to", "--from 15m --to 5m", "--from $from --to $to",
		"5m --name", "$kept --name", "/mnt/second", "second",
		"s3://backup/prod2", "s3://backup/prod2"+endpoint, "s3://backup/prod", "s3://backup/prod"+endpoint)
	r.runThrough("starling history", "bad", "reverted")
	r.runThrough("starling get", "good")
	r.runThrough("undo tags", "red")
	r.runThrough("starling export", `"good"`)
	r.runThrough("starling erase")
	// A restore point needs all buckets, and the bucket default needs the first full backup.
	r.do(`eventually starling restore default --at latest --to unused
kept=$(now)
archived default $kept`)
	r.stopJobs()
	r.do("mkdir second\nstarling backup copy backups s3://backup/prod" + endpoint + " --key starling.key")
}

func prepareS3(r *reader) {
	r.replace("https://10.0.0.9:9000", r.startS3("backup"))
	r.save("s3.ini", "[default]\naws_access_key_id = dummy\naws_secret_access_key = dummy\n")
}

func prepareDrills(r *reader) {
	r.startNodes("eu/n1 eu/n2 eu/n3 us/n4", append(r.createArchive(), "--drills", "on")...)
	r.do(`starling backup enable
starling bucket create carts
starling set ann tea -b carts`)
	r.replace("--rpo 5s", "--rpo 1m") // a busy machine can miss five seconds
}

func prepareEncryption(r *reader) {
	r.ownNetwork()
	r.replace("/etc/starling/", "", " ...", " --bootstrap-expect 1")
	r.runThrough("starling server")
	r.do("ready\nstarling set ann tea")
	r.stopJobs()
	r.runThrough("--previous-data-key")
	r.do("ready\nprints tea starling get ann")
}

func prepareEvacuation(r *reader) {
	c := r.startNodes(twoRegions)
	r.do("starling bucket create us-cache --replicas us=3")
	c.Kill9(3, 4, 5)
	r.awaitDead("us1", "us2", "us3")
	r.replace("eu1:7400", c.Node(0).Client)
	r.runThrough("cluster evacuate", "Nodes to remove: us1, us2, us3", "needs --to")
}

// prepareRecovery loses a majority, and later has the machines for a second datacenter.
func prepareRecovery(r *reader) {
	c := r.startNodes("eu/n1 eu/n2 eu/n3 eu/n4 eu/n5", r.createArchive()...)
	r.do(`starling backup enable
starling bucket create carts
starling set ann tea -b carts -w all
before=$(now)
archived carts $before`)
	c.Kill9(2, 3, 4)
	r.awaitDead("n3", "n4", "n5")
	r.replace("10.0.0.1:7400", c.Node(0).Client, "2026-03-02T09:20:41Z", "$before")
	r.runThrough("cluster history", "Loss of n3, n4, n5")
	r.runThrough("starling restore")
	r.do("prints tea starling get ann -b carts-before-loss")
	r.startNewcomers(c, "eu/n6 us/us1 us/us2 us/us3")
	r.do("starling cluster join n6")
}

func (r *reader) awaitDead(nodes ...string) {
	for _, name := range nodes {
		r.do("eventually prints '^" + name + " .* dead' starling status")
	}
}

func prepareInstall(r *reader) {
	r.ownNetwork()
	// If the copy is up to date, go build does not link it again.
	r.do(`cp "$(type -P starling)" .
starling cert init --cluster shop
starling cert node a --host $net.1`)
	r.replace("go build", `go -C "$checkout" build`, "-o starling", `-o "$PWD/starling"`, "/var/lib/starling", "a-data")
	r.runThrough("starling server")
	r.do(`for i in 2 3; do
  starling cert node n$i --host $net.$i
  starling server --cluster shop --certs n$i --name n$i --dir n$i-data --host $net.$i --bootstrap-expect 3 --join $net.1:7402
done
ready --cert-dir certs`)
}

func prepareSelfHealing(r *reader) {
	c := r.startNodes("n1 n2 n3 n4")
	r.do("starling bucket create cache\nstarling cluster self-healing on")
	c.Kill9(3)
	r.do("eventually prints 'n4 has been dead' starling cluster self-healing")
	r.replace("self-healing on ", "self-healing on >/dev/null ") // the page shows only the second command's output
}

func prepareTroubleshooting(r *reader) {
	r.ownNetwork()
	r.do(`echo "host: $net.1" >starling.yaml`)
	r.replace("sudo -u starling ", "", "/etc/starling/", "")
}

func prepareUpgrading(r *reader) {
	c := r.startNodes("n1 n2 n3")
	c.Kill9(1)
	c.Restart(1)
	r.replace("HOST:7403", c.Node(1).HTTP)
}
