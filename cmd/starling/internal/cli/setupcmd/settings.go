package setupcmd

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/starling-db/starling/internal/encoding/shellquote"
)

// Paths on the machines, as the Linux packages have them.
const (
	configDir = "/etc/starling"
	dataDir   = "/var/lib/starling"
)

// Names in the setup directory. A machine's directory has the layout of configDir.
const (
	adminDir = "admin"
	certsDir = "certs"
	// clientsDir is in adminDir, and has copies of the users' certificates.
	clientsDir = "clients"

	installScript = "install.sh"
	updateScript  = "update.sh"

	planFile     = "setup.json"
	lockFile     = "setup.lock"
	ledgerFile   = "setup.sums"
	shellFile    = "env"
	settingsFile = "starling.yaml"
	timersFile   = "backup.env"
	dropInFile   = "archive.conf"

	archiveKeyFile  = "archive.key"
	credentialsFile = "s3.ini"
	archiveCAFile   = "s3-ca.pem"
	dataKeyFile     = "data.key"

	// A rotation keeps a key's predecessor or successor beside it.
	previousSuffix, nextSuffix = ".previous", ".next"
	previousDataKeyFile        = dataKeyFile + previousSuffix
)

// sharedFileNames lists the files that sharedFiles can return.
var sharedFileNames = []string{archiveKeyFile, credentialsFile, archiveCAFile, dataKeyFile, previousDataKeyFile}

// dataKeyPath returns the path of the data key on the machines.
func (p plan) dataKeyPath() string {
	return cmp.Or(p.Settings[dataKeySetting], configDir+"/"+dataKeyFile)
}

// shipsDataKey is false if the operator takes the data key to a place of their own.
func (p plan) shipsDataKey() bool { return p.Encrypt && p.dataKeyPath() == configDir+"/"+dataKeyFile }

// sharedFiles lists the files of the admin directory of which every machine gets a copy.
func (p plan) sharedFiles() (files []string) {
	for _, f := range []struct {
		name   string
		isUsed bool
	}{
		{archiveKeyFile, p.Archive.isOn()}, {credentialsFile, p.Archive.HasCredentials},
		{archiveCAFile, p.Archive.HasCA}, {dataKeyFile, p.shipsDataKey()},
		{previousDataKeyFile, p.shipsDataKey() && p.hasPreviousDataKey()},
	} {
		if f.isUsed {
			files = append(files, f.name)
		}
	}
	return files
}

// textFiles returns the files of a machine that hold no key or certificate, by name.
func (p plan) textFiles(m machine) map[string]string {
	files := map[string]string{settingsFile: p.nodeSettings(m)}
	// Every machine has the timers' settings, so that one command moves the timers when their machine fails.
	if p.Archive.isOn() {
		files[timersFile] = p.timerSettings()
	}
	if p.Archive.isDirectory() {
		files[dropInFile] = fmt.Sprintf(`
# Lets starling.service write to the archive. With the "-", it also starts while the archive is not mounted.
[Service]
ReadWritePaths=%q
`, "-"+strings.ReplaceAll(p.Archive.Location, "%", "%%"))
	}
	return files
}

// nodeSettings returns a machine's starling.yaml. It quotes the operator's text, which is printable, so that YAML
// does not read a name such as 010 or null as something else.
func (p plan) nodeSettings(m machine) string {
	var b strings.Builder
	fmt.Fprintf(&b, `
# Restart the node after you edit this file. "starling server --help" lists all settings.
cluster: %q
name: %q
dir: %s

# The failure domain. Replicas are spread across zones, and a spare replaces only members of its own zone.
zone: %q

# The address of all ports: 7400 (clients), 7401 (nodes), 7402 (gossip, also UDP), 7403 (console, probes and
# metrics) and 7404 (HTTP and DynamoDB APIs).
host: %q

# The node's certificate. All ports require TLS, and users have only the permissions that you grant.
certs: %s/%s

# The caches are sized for the machine's memory.
cache-bytes: %s
item-cache-bytes: %s

# Where the node looks for the cluster.
join:
`, p.Cluster, m.Name, dataDir, m.zone(), m.Host, configDir, certsDir, p.valueOr("cache-bytes", "auto"), p.valueOr("item-cache-bytes", "auto"))
	for _, addr := range p.addrs(gossipPort) {
		fmt.Fprintf(&b, "  - %q\n", addr)
	}
	if m.Founder {
		fmt.Fprintf(&b, "\n# The first of these addresses creates the cluster, once this many new nodes are running.\n"+
			"bootstrap-expect: %d\n", p.BootstrapExpect)
	}
	if p.Archive.isOn() {
		fmt.Fprintf(&b, "\n# Continuous backup.\narchive: %q\narchive-key: %s/%s\n", p.Archive.Location, configDir, archiveKeyFile)
		for _, access := range p.Archive.access() {
			fmt.Fprintf(&b, "%s: %s\n", access.setting, access.value)
		}
	}
	if p.Encrypt {
		fmt.Fprintf(&b, "\n# Encryption at rest. The key protects nothing while it is on the same disk as the data.\n"+
			"data-key: %s\n", p.valueOr(dataKeySetting, p.dataKeyPath()))
	}
	if p.hasPreviousDataKey() {
		fmt.Fprintf(&b, "%s: %q\n", previousDataKeySetting, p.dataKeyPath()+previousSuffix)
	}
	heading := "\n# From starling setup --set.\n"
	for _, key := range slices.Sorted(maps.Keys(p.Settings)) {
		if p.Settings[key] != "" && !strings.Contains(b.String(), "\n"+key+": ") {
			fmt.Fprintf(&b, "%s%s: %q\n", heading, key, p.Settings[key])
			heading = ""
		}
	}
	return b.String()
}

// valueOr returns the quoted value that --set has given a setting, or else the one that setup chooses.
func (p plan) valueOr(key, chosen string) string {
	if value := p.Settings[key]; value != "" {
		return strconv.Quote(value)
	}
	return chosen
}

// archiveAccess is an option for S3, with its names for the server and for the backup commands.
type archiveAccess struct{ setting, flag, value string }

func (a archivePlan) access() (options []archiveAccess) {
	if a.HasCredentials {
		options = append(options, archiveAccess{"archive-credentials", "--credentials", configDir + "/" + credentialsFile})
	}
	if a.CredentialsSource != "" {
		options = append(options, archiveAccess{"archive-credentials-source", "--credentials-source", a.CredentialsSource})
	}
	if a.HasCA {
		options = append(options, archiveAccess{"archive-ca", "--archive-ca", configDir + "/" + archiveCAFile})
	}
	return options
}

// environmentQuoter escapes text between double quotes, for systemd's EnvironmentFile and for a shell.
var environmentQuoter = strings.NewReplacer(`\`, `\\`, `"`, `\"`, "$", `\$`, "`", "\\`")

// timerSettings returns backup.env, which the package's units for pruning and verification read.
func (p plan) timerSettings() string {
	var flags []string
	for _, access := range p.Archive.access() {
		flags = append(flags, access.flag, access.value)
	}
	return fmt.Sprintf(`
# Settings of starling-prune.timer and starling-verify.timer. Enable the timers on one machine only.
ARCHIVE="%s"
ARCHIVE_KEY=%s/%s

# Additional flags for both commands. Pruning needs permission to delete objects.
ARCHIVE_FLAGS="%s"

# Retention period for point-in-time recovery.
KEEP=7d

# Additional flags for prune only, such as --lock 14d.
PRUNE_FLAGS=
`, environmentQuoter.Replace(p.Archive.Location), configDir, archiveKeyFile, strings.Join(flags, " "))
}

// shellSettings returns the file that points the CLI at the cluster. adminPath must be absolute.
func (p plan) shellSettings(adminPath string) string {
	return fmt.Sprintf(`
# Source this file to run starling commands as admin. If you move the directory, run starling setup again.
export STARLING_ADDR=%s
export STARLING_CERT_DIR=%s
`, shellquote.Word(strings.Join(p.addrs(clientPort), ",")), shellquote.Word(adminPath))
}
