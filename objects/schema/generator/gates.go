package main

import (
	"bufio"
	"fmt"
	"os"
	"regexp"
	"strings"

	"sigs.k8s.io/yaml"
)

// writeGates writes the name and the newest default of each feature gate. A component stays compatible with the previous release
// unless a flag says otherwise, so a default that needs this release as the minimum does not count.
func writeGates(out *bufio.Writer, path, release string) {
	text, err := os.ReadFile(path)
	check(err)
	var gates []struct {
		Name           string
		VersionedSpecs []struct {
			Default                 bool
			MinCompatibilityVersion string
		}
	}
	check(yaml.Unmarshal(text, &gates))
	for _, gate := range gates {
		isOn := false
		for _, spec := range gate.VersionedSpecs {
			if !strings.HasPrefix(release, spec.MinCompatibilityVersion+".") {
				isOn = spec.Default
			}
		}
		fmt.Fprintln(out, word(gate.Name), isOn)
	}
}

// writeClientGates does the same for the gates of client-go, which all components accept too.
func writeClientGates(out *bufio.Writer, path string) {
	text, err := os.ReadFile(path)
	check(err)
	gates := regexp.MustCompile(`\t(\w+): \{\n(?:.*Default: (\w+), PreRelease.*\n)+`).FindAllStringSubmatch(string(text), -1)
	if len(gates) == 0 {
		fail("%s has no gates in the known form", path)
	}
	for _, gate := range gates {
		fmt.Fprintln(out, gate[1], gate[2])
	}
}
