package setupcmd

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"regexp"
	"slices"
	"strings"

	"github.com/starling-db/starling/internal/security/identity"
	"github.com/starling-db/starling/node/config"
)

const (
	planVersion = 1
	// numReplicas is the default replication factor.
	numReplicas = 3
	// noArchive is the value of --archive for a cluster without backups.
	noArchive = "none"
	// everyMachine is the value of --forget that starts a new cluster with the same keys.
	everyMachine = "*"

	clientPort, gossipPort, httpPort, apiPort = "7400", "7402", "7403", "7404"
)

// plan is what the operator has asked for in all runs so far.
type plan struct {
	Version int    `json:"version"`
	Cluster string `json:"cluster"`
	// Machines is in the order in which they were first named. The first founder bootstraps the cluster.
	Machines        []machine   `json:"machines"`
	BootstrapExpect int         `json:"bootstrap_expect"`
	Archive         archivePlan `json:"archive"`
	Encrypt         bool        `json:"encrypt"`

	// Release 0.8 reads a plan only while these fields are empty.

	// Settings holds the values of --set. An empty value stays until --finish has seen the default on every node.
	Settings map[string]string `json:"settings,omitempty"`
	// Hosts are the names that every node's certificate lists besides the node's own.
	Hosts []string `json:"hosts,omitempty"`
	// Rotations is keyed by the value of --rotate.
	Rotations      map[string]rotation `json:"rotations,omitempty"`
	FormerArchives []formerArchive     `json:"former_archives,omitempty"`
}

// machine is one node or spare.
type machine struct {
	Name  string `json:"name"`
	Host  string `json:"host"`
	Zone  string `json:"zone,omitempty"`
	Spare bool   `json:"spare,omitempty"`
	// Founder is true for the nodes of the first run. Only they may bootstrap a cluster, so that the nodes that are
	// added later cannot form a second one.
	Founder bool `json:"founder,omitempty"`
}

// archivePlan says where the backups go, and how the machines get access.
type archivePlan struct {
	Location          string `json:"location"`
	CredentialsSource string `json:"credentials_source,omitempty"`
	// HasCredentials and HasCA are true if the admin directory has these files.
	HasCredentials bool `json:"has_credentials,omitempty"`
	HasCA          bool `json:"has_ca,omitempty"`
}

func (a archivePlan) isOn() bool { return a.Location != noArchive }

func (a archivePlan) isS3() bool { return strings.HasPrefix(a.Location, "s3://") }

func (a archivePlan) isDirectory() bool { return a.isOn() && !a.isS3() }

func (m machine) addr(port string) string { return net.JoinHostPort(m.Host, port) }

func (m machine) zone() string { return cmp.Or(m.Zone, config.Default().Zone) }

// String returns the machine in the form of the command line.
func (m machine) String() string {
	return strings.TrimSuffix(m.Name+"="+m.Host+"@"+m.Zone, "@")
}

// nodes returns the machines that are not spares.
func (p plan) nodes() []machine {
	return slices.DeleteFunc(slices.Clone(p.Machines), func(m machine) bool { return m.Spare })
}

// addrs returns every machine's address for a port, those of the founders first.
func (p plan) addrs(port string) []string {
	var founders, others []string
	for _, m := range p.Machines {
		if m.Founder {
			founders = append(founders, m.addr(port))
		} else {
			others = append(others, m.addr(port))
		}
	}
	return append(founders, others...)
}

func names(machines []machine) (all []string) {
	for _, m := range machines {
		all = append(all, m.Name)
	}
	return all
}

// hostNamePattern matches a DNS name. The last label starts with a letter, so that a mistyped IP address is not
// taken for a name.
var hostNamePattern = regexp.MustCompile(`^([a-z0-9]([a-z0-9-]*[a-z0-9])?\.)*[a-z]([a-z0-9-]*[a-z0-9])?$`)

// parseMachine parses NAME=HOST or NAME=HOST@ZONE.
func parseMachine(text string, spare bool) (machine, error) {
	name, rest, _ := strings.Cut(strings.TrimSpace(text), "=")
	host, zone, hasZone := strings.Cut(rest, "@")
	if name == "" || host == "" || hasZone && zone == "" {
		return machine{}, fmt.Errorf("%q must be NAME=HOST or NAME=HOST@ZONE, such as db1=10.0.0.1@rack1", text)
	}
	m := machine{Name: name, Zone: zone, Spare: spare}
	c := config.Default()
	c.Name, c.Zone = name, m.zone()
	err := cmp.Or(identity.ValidateUserName(name), c.Validate())
	if err == nil && (strings.EqualFold(name, adminDir) || name[0] == '-') {
		err = errors.New("the name must not be admin or start with '-'")
	}
	if err == nil {
		m.Host, err = parseHost(host)
	}
	if err != nil {
		return machine{}, fmt.Errorf("%q: %w", text, err)
	}
	return m, nil
}

// parseHost returns the one spelling of an IP address or DNS name, so that duplicates are equal.
func parseHost(host string) (string, error) {
	if _, _, err := net.SplitHostPort(host); err == nil {
		return "", errors.New("omit the port; every machine uses the ports 7400 to 7404")
	}
	if ip, err := netip.ParseAddr(strings.TrimSuffix(strings.TrimPrefix(host, "["), "]")); err == nil {
		if ip = ip.Unmap(); ip.Zone() != "" || !ip.IsGlobalUnicast() && !ip.IsLoopback() {
			return "", errors.New("the other machines cannot connect to this address")
		}
		return ip.String(), nil
	}
	name := strings.TrimSuffix(strings.ToLower(host), ".")
	if !hostNamePattern.MatchString(name) || len(name) > 253 {
		return "", errors.New("the host must be an IP address or a DNS name")
	}
	return name, nil
}

func isLoopback(m machine) bool { return m.Host == "localhost" || net.ParseIP(m.Host).IsLoopback() }

// withMachines returns the plan after a run that names and forgets the given machines. A machine that the run
// does not mention stays.
func (p plan) withMachines(named []machine, forget []string) (plan, error) {
	if err := checkDistinct(named); err != nil {
		return p, err
	}
	for _, name := range forget {
		// A name that is gone already is no error if it is named again, so that a correction can be repeated.
		if name != everyMachine && !slices.Contains(names(slices.Concat(p.Machines, named)), name) {
			return p, fmt.Errorf("--forget %s: there is no such machine, only %s", name, strings.Join(names(p.Machines), ", "))
		}
	}
	isForgotten := func(m machine) bool { return slices.Contains(forget, m.Name) || slices.Contains(forget, everyMachine) }
	if !slices.ContainsFunc(p.nodes(), func(m machine) bool { return !isForgotten(m) }) {
		return p.withNewCluster(named, isForgotten)
	}
	p.Machines = slices.DeleteFunc(slices.Clone(p.Machines), func(m machine) bool {
		return isForgotten(m) && !slices.Contains(names(named), m.Name)
	})
	for _, m := range named {
		i := slices.Index(names(p.Machines), m.Name)
		if i < 0 {
			p.Machines = append(p.Machines, m)
			continue
		}
		known := p.Machines[i]
		if !isForgotten(known) && (known.String() != m.String() || m.Spare && !known.Spare) {
			return p, fmt.Errorf("the name %s belongs to the %s %s; choose another name, or add --forget %[1]s to redefine it",
				m.Name, known.role(), known)
		}
		m.Founder = known.Founder && !m.Spare
		p.Machines[i] = m
	}
	return p, p.checkMachines()
}

// withNewCluster makes the named nodes the founders of a cluster.
func (p plan) withNewCluster(named []machine, isForgotten func(machine) bool) (plan, error) {
	spares := slices.DeleteFunc(slices.Clone(p.Machines), func(m machine) bool {
		return isForgotten(m) || slices.Contains(names(named), m.Name)
	})
	p.Machines = slices.Concat(named, spares)
	for i, m := range p.Machines {
		p.Machines[i].Founder = !m.Spare
	}
	if p.BootstrapExpect = len(p.nodes()); p.BootstrapExpect < numReplicas || p.BootstrapExpect > config.MaxFounders {
		return p, fmt.Errorf("--nodes has %d nodes, but a new cluster needs %d to %d, because every item has %[2]d replicas",
			p.BootstrapExpect, numReplicas, config.MaxFounders)
	}
	return p, p.checkMachines()
}

func (m machine) role() string {
	if m.Spare {
		return "spare"
	}
	return "node"
}

func checkDistinct(machines []machine) error {
	for i, m := range machines {
		for _, earlier := range machines[:i] {
			// Some file systems ignore case, and each name is a directory.
			if strings.EqualFold(earlier.Name, m.Name) {
				return fmt.Errorf("%s and %s have the same name", earlier, m)
			}
			if earlier.Host == m.Host {
				return fmt.Errorf("%s and %s have the same address", earlier, m)
			}
		}
	}
	return nil
}

func (p plan) checkMachines() error {
	if err := checkDistinct(p.Machines); err != nil {
		return fmt.Errorf("%w; if one of them is gone, pass its name to --forget", err)
	}
	first := p.Machines[0]
	for _, m := range p.Machines {
		switch {
		case isLoopback(m) != isLoopback(first):
			return fmt.Errorf("%s and %s cannot reach each other, because one has a loopback address", first, m)
		case (m.Zone == "") != (first.Zone == ""):
			return fmt.Errorf("only one of %s and %s has a zone; give a zone to all machines or to none", first, m)
		case m.Spare && p.count(m.Zone, false) == 0:
			return fmt.Errorf("the spare %s protects nothing: a spare replaces only members of its own zone, "+
				"and no node is in zone %s", m.Name, m.Zone)
		}
	}
	return nil
}

// count returns the number of a zone's spares or nodes.
func (p plan) count(zone string, spares bool) (n int) {
	for _, m := range p.Machines {
		if m.Zone == zone && m.Spare == spares {
			n++
		}
	}
	return n
}

// unprotected returns the nodes that self-healing could neither replace nor remove. A removal must leave enough
// nodes and zones for the replicas. The forecast of the running cluster has the last word, because it also knows
// the buckets and the disks.
func (p plan) unprotected() []machine {
	nodes, zones := p.nodes(), map[string]bool{}
	for _, m := range nodes {
		zones[m.Zone] = true
	}
	isRemovable := func(m machine) bool {
		return len(nodes) > numReplicas && (p.count(m.Zone, false) > 1 || len(zones) > numReplicas)
	}
	return slices.DeleteFunc(p.nodes(), func(m machine) bool { return p.count(m.Zone, true) > 0 || isRemovable(m) })
}
