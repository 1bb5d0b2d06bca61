package main

import (
	"bufio"
	"fmt"
	"os"
	"regexp"

	"sigs.k8s.io/yaml"
)

// writeGates writes the name and the newest default of each feature gate.
func writeGates(out *bufio.Writer, path string) {
	text, err := os.ReadFile(path)
	check(err)
	var gates []struct {
		Name           string
		VersionedSpecs []struct{ Default bool }
	}
	check(yaml.Unmarshal(text, &gates))
	for _, gate := range gates {
		fmt.Fprintln(out, word(gate.Name), gate.VersionedSpecs[len(gate.VersionedSpecs)-1].Default)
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
