package config

import (
	"cmp"
	"errors"
	"fmt"
	"math/bits"
	"net"
	"strconv"
	"strings"
	"time"
)

const (
	// MaxNameBytes limits node, zone and cluster names, which must fit in 512 bytes of gossip
	// metadata.
	MaxNameBytes = 64
	// LargestValueBytes limits max-value-bytes, because a value must fit in one message.
	LargestValueBytes Bytes = 64 << 20
	// LargestStateBytes limits max-state-bytes, because an item with all its siblings must fit in
	// one message.
	LargestStateBytes Bytes = 96 << 20
	// MaxPartitions is the maximum value of the partitions setting.
	MaxPartitions = 1 << 16
	// MaxFounders is the maximum number of nodes that bootstrap a cluster (bootstrap-expect).
	MaxFounders = 256
	// maxLagThreshold is the maximum value of the lag-warn and lag-alarm settings.
	maxLagThreshold = 365 * 24 * time.Hour
)

// Validate checks each setting and their combinations. The error lists every problem by key. Load
// calls Validate.
func (c Config) Validate() error {
	if err := c.checkSecretPaths(); err != nil {
		return err // the other checks may quote the value
	}
	return errors.Join(c.checkNames(), c.checkAddresses(), c.checkTraceEndpoint(), c.checkBootstrap(),
		c.checkAPI(), c.checkLimits(), c.checkDurations())
}

// settingError prefixes a non-nil error with the key of a setting.
func settingError(key string, err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("%s: %w", key, err)
}

// require returns an error if the condition does not hold.
func require(cond bool, format string, args ...any) error {
	if cond {
		return nil
	}
	return fmt.Errorf(format, args...)
}

func checkRange[T cmp.Ordered](key string, v, lo, hi T) error {
	return require(lo <= v && v <= hi, "%s: invalid value %v: must be between %v and %v", key, v, lo, hi)
}

func checkCacheSize(key string, size, lo, hi Bytes) error {
	if size == AutoSize {
		return nil
	}
	return checkSize(key, size, lo, hi)
}

func (c Config) checkNames() error {
	return errors.Join(
		settingError("name", checkName(c.Name)), settingError("cluster", checkName(c.Cluster)),
		settingError("zone", checkZone(c.Zone)),
		require(c.Dir != "", "dir: must not be empty"),
		require(c.PreviousDataKey == "" || c.DataKey != "",
			"previous-data-key: needs data-key, the key that replaces it; to stop encrypting, replace the node"),
		require(c.Archive == "" || c.ArchiveKey != "",
			"archive-key: must be set when --archive is set; create a key file with starling backup init"),
		c.checkArchiveAccess(), c.checkOIDC(),
		require(c.Drills == DrillsOff || c.Drills == DrillsOn || c.Drills == DrillsKill,
			"drills: invalid value %q: must be off, on or kill", truncate(c.Drills)),
		checkTLSMode("tls", c.TLS, c.Certs), checkTLSMode("client-tls", c.ClientTLS, c.Certs),
		require(c.Auth == "" || c.Auth == AuthOff || c.Auth == AuthRequire,
			"auth: invalid value %q: must be require or off", truncate(c.Auth)),
		require(c.Auth != AuthRequire || c.Rights(), "auth: permissions can be enforced only if TLS is required "+
			"for nodes and clients: set --certs, and leave --tls and --client-tls unset"),
		require(c.LogFormat == LogText || c.LogFormat == LogJSON,
			"log-format: invalid value %q: must be %s or %s", truncate(c.LogFormat), LogText, LogJSON),
	)
}

// checkArchiveAccess validates the settings that apply only to an archive in S3.
func (c Config) checkArchiveAccess() error {
	source := c.ArchiveCredentialsSource
	static, s3 := source == "" || source == "static", strings.HasPrefix(c.Archive, "s3://")
	if !static && source != "web-identity" && source != "container" && source != "instance" {
		return fmt.Errorf(
			"archive-credentials-source: invalid value %q: must be static, web-identity, container or instance",
			truncate(source))
	}
	return errors.Join(
		require(static || c.ArchiveCredentials == "",
			"archive-credentials-source: must be static when --archive-credentials is set"),
		require(static || s3, "archive-credentials-source: requires an s3:// location in --archive"),
		require(c.ArchiveCA == "" || s3, "archive-ca: requires an s3:// location in --archive"),
	)
}

// checkZone validates a zone, which is one or more names separated by slashes; see ring.Datacenter.
func checkZone(zone string) error {
	if len(zone) > MaxNameBytes {
		return checkName(zone)
	}
	for name := range strings.SplitSeq(zone, "/") {
		if err := checkName(name); err != nil {
			return fmt.Errorf("%q: %w", zone, err)
		}
	}
	return nil
}

func checkName(name string) error {
	if name == "" {
		return errors.New("must not be empty")
	}
	if len(name) > MaxNameBytes {
		return fmt.Errorf("%q is too long: %d bytes (maximum %d)", truncate(name), len(name), MaxNameBytes)
	}
	for _, r := range name {
		letter := r >= 'a' && r <= 'z' || r >= 'A' && r <= 'Z' || r >= '0' && r <= '9'
		if !letter && !strings.ContainsRune("-_.", r) {
			return fmt.Errorf(
				"%q contains the invalid character %q: use only letters, digits, '-', '_' and '.'", name, r)
		}
	}
	return nil
}

func (c Config) checkAddresses() error {
	var errs []error
	taken := map[string]string{}
	for _, a := range c.listenAddrs() {
		addr := *a.addr
		if a.key == "api-addr" && addr == "" {
			continue
		}
		_, port, err := splitAddress(addr)
		if err != nil {
			errs = append(errs, fmt.Errorf("%s: %w", a.key, err))
			continue
		}
		if other, dup := taken[addr]; dup && port != 0 {
			errs = append(errs,
				fmt.Errorf("%s: %s is already used by %s: choose a different address", a.key, addr, other))
		}
		taken[addr] = a.key
	}
	errs = append(errs,
		settingError("client-advertise", checkAdvertised(c.ClientAdvertise)),
		settingError("peer-advertise", checkAdvertised(c.PeerAdvertise)),
		settingError("gossip-advertise", checkAdvertised(c.GossipAdvertise)),
		settingError("http-advertise", checkAdvertised(c.HTTPAdvertise)),
		settingError("http-advertise", checkHostName(hostName(c.HTTPAdvertise))))
	for _, name := range c.OwnHostNames() {
		errs = append(errs, settingError(name.Setting, checkHostName(name.Host)))
	}
	for _, addr := range c.Join {
		errs = append(errs, settingError("join", checkDialAddress(addr)))
	}
	return errors.Join(errs...)
}

// splitAddress parses and validates an address of the form host:port, with a numeric port.
func splitAddress(addr string) (host string, port uint16, err error) {
	host, text, err := net.SplitHostPort(addr)
	if err != nil {
		return "", 0, fmt.Errorf("invalid address %q: must be host:port", truncate(addr))
	}
	n, err := strconv.ParseUint(text, 10, 16)
	if err != nil {
		return "", 0, fmt.Errorf("invalid address %q: the port must be a number from 0 to 65535", truncate(addr))
	}
	if strings.ContainsAny(host, " /\t\n") {
		return "", 0, fmt.Errorf("invalid address %q: must be host:port", truncate(addr))
	}
	return host, uint16(n), nil
}

// checkDialAddress checks an address that this node dials.
func checkDialAddress(addr string) error {
	host, port, err := splitAddress(addr)
	if err == nil && (host == "" || port == 0) {
		err = fmt.Errorf("invalid address %q: must include a host and a nonzero port", truncate(addr))
	}
	return err
}

func (c Config) checkBootstrap() error {
	return errors.Join(
		checkRange("bootstrap-expect", c.BootstrapExpect, 0, MaxFounders),
		require(c.BootstrapExpect <= 1 || len(c.Join) > 0, "bootstrap-expect: bootstrapping %d nodes requires "+
			"--join; set --join to the gossip addresses of those nodes, starting with the bootstrap node",
			c.BootstrapExpect),
		require(
			c.Partitions >= 1 && c.Partitions <= MaxPartitions && bits.OnesCount(uint(c.Partitions)) == 1,
			"partitions: invalid value %d: must be a power of two, at most %d", c.Partitions, MaxPartitions),
	)
}

func (c Config) checkLimits() error {
	const maxBytes = Bytes(1) << 50
	return errors.Join(
		checkSize("max-value-bytes", c.MaxValueBytes, 1, LargestValueBytes),
		checkSize("max-state-bytes", c.MaxStateBytes, c.MaxValueBytes, LargestStateBytes),
		checkSize("max-in-flight-bytes", c.MaxInFlightBytes, c.MaxValueBytes, maxBytes),
		checkCacheSize("cache-bytes", c.CacheBytes, 1<<20, maxBytes),
		checkCacheSize("item-cache-bytes", c.ItemCacheBytes, 0, maxBytes),
		checkSize("memtable-bytes", c.MemTableBytes, 1<<20, 2<<30),
		checkSize("disk-reserve", c.DiskReserve, 0, maxBytes),
		checkSize("hint-bytes", c.HintBytes, 0, maxBytes),
		checkSize("hint-bytes-per-target", c.HintBytesPerTarget, 0, maxBytes),
		checkSize("hint-rate", c.HintRate, 1<<10, maxBytes),
		checkSize("archive-spool", c.ArchiveSpool, 1<<20, maxBytes),
		checkSize("repair-rate", c.RepairRate, 1<<10, maxBytes),
		withIntendedSize(require(c.TransferMinRate == 0 || c.TransferMinRate >= 1<<10,
			"transfer-min-rate: invalid value %s: must be 0 or at least 1KiB", c.TransferMinRate),
			"transfer-min-rate", c.TransferMinRate),
		require(c.TransferRate == 0 || c.TransferMinRate <= max(c.TransferRate, 0),
			"transfer-min-rate: invalid value %s: must be at most transfer-rate (%s)", c.TransferMinRate, c.TransferRate),
		require(c.TraceSample >= 0 && c.TraceSample <= 1,
			"trace-sample: invalid value %g: must be between 0 and 1", c.TraceSample),
		require(c.RepairMaxSlowdown == 0 || c.RepairMaxSlowdown >= 1 && c.RepairMaxSlowdown <= 1000,
			"repair-max-slowdown: invalid value %g: must be 0 or between 1 and 1000", c.RepairMaxSlowdown),
		withIntendedSize(require(c.ScrubRate == 0 || c.ScrubRate >= 1<<10 && c.ScrubRate <= maxBytes,
			"scrub-rate: invalid value %s: must be 0 or between 1KiB and %s", c.ScrubRate, maxBytes), "scrub-rate", c.ScrubRate),
		checkRange("max-siblings", c.MaxSiblings, 1, 1024),
		checkRange("connections-per-address", c.ConnectionsPerAddress, 0, 1<<20),
		checkRange("max-in-flight", c.MaxInFlight, 1, 1<<20),
	)
}

func (c Config) checkDurations() error {
	return errors.Join(
		checkRange("max-clock-offset", c.MaxClockOffset, time.Millisecond, time.Minute),
		checkRange("request-timeout", c.RequestTimeout, time.Millisecond, time.Hour),
		checkRange("slow-replica", c.SlowReplica, time.Millisecond, time.Minute),
		checkRange("archive-interval", c.ArchiveInterval, 100*time.Millisecond, time.Hour),
		checkRange("archive-lock", c.ArchiveLock, 0, 10*365*24*time.Hour),
		checkRange("full-backup-interval", c.BaseInterval, time.Second, 365*24*time.Hour),
		checkRange("scrub-interval", c.ScrubInterval, time.Millisecond, 10*365*24*time.Hour),
		checkRange("lag-warn", c.LagWarn, 0, maxLagThreshold),
		checkRange("lag-alarm", c.LagAlarm, time.Second, maxLagThreshold),
		checkRange("drain-timeout", c.DrainTimeout, 0, time.Hour),
		require(c.LagAlarm >= c.LagWarn, "lag-alarm: invalid value %s: must be at least lag-warn (%s)",
			c.LagAlarm, c.LagWarn),
	)
}
