package helm_test

import (
	"path"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
)

// secretEntryAt returns the entry that a pod sees at a path, as SECRET/ENTRY, or the path itself if there is none.
func secretEntryAt(pod *corev1.PodSpec, file string) string {
	for _, m := range pod.Containers[0].VolumeMounts {
		for _, v := range pod.Volumes {
			if v.Name != m.Name || v.Secret == nil {
				continue
			}
			for _, item := range v.Secret.Items {
				if path.Join(m.MountPath, item.Path) == file {
					return v.Secret.SecretName + "/" + item.Key
				}
			}
		}
	}
	return file
}

func TestOnlyNodesGetTheDataKeys(t *testing.T) {
	for values, want := range map[string][2]string{
		"encryption: null":               {}, // as with --reuse-values of a release without the value
		`encryption: {secret: "007"}`:    {"007/key", ""},
		"settings: {data-key: /csi/key}": {"/csi/key", ""},
		`{encryption: {secret: new, previousSecret: old}, tls: {enabled: true}, selfHealing: {enabled: true},
		backup: {archive: "s3://backup", secret: s}}`: {"new/key", "old/key"},
	} {
		objects := renderObjects(t, values)
		set := nodeStatefulSet(objects)
		c, pod := checkedServerConfig(t, set), &set.Spec.Template.Spec
		if got := [2]string{secretEntryAt(pod, c.DataKey), secretEntryAt(pod, c.PreviousDataKey)}; got != want {
			t.Errorf("%s: the node's key and previous key are %q, want %q", values, got, want)
		}
		for name, spec := range podSpecs(objects) {
			for _, v := range spec.Volumes {
				if spec != pod && (v.Secret.SecretName == "new" || v.Secret.SecretName == "old") {
					t.Errorf("%s mounts the Secret %s", name, v.Secret.SecretName)
				}
			}
		}
	}
}

func TestInvalidEncryptionValues(t *testing.T) {
	for values, want := range map[string]string{
		"encryption: {enabled: true}":                                                          "enabled",
		"encryption: {secret: /etc/data.key}":                                                  "/encryption/secret",
		`settings: {data-key: ""}`:                                                             "must not be empty",
		"extraEnv: [{name: STARLING_DATA_KEY}]":                                                "must not be empty",
		"encrytion: {secret: a}":                                                               "does not use the value encrytion",
		`backups: {archive: "s3://b"}`:                                                         "does not use the value backups",
		"encryption: {previousSecret: a}":                                                      "requires encryption.secret",
		"encryption: {secret: a, previousSecret: a}":                                           "must differ",
		"{encryption: {secret: a}, backup: {secret: a}}":                                       "the archive's key",
		"{encryption: {secret: a}, settings: {data-key: /k}}":                                  "cannot be combined",
		"{encryption: {secret: a}, extraEnv: [{name: STARLING_PREVIOUS_DATA_KEY, value: /k}]}": "cannot be combined",
	} {
		if _, err := renderFiles(t, values); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got error %v, want %q", values, err, want)
		}
	}
}
