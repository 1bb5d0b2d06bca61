// Command chains generates certificate chains, verifies each with crypto/x509 as crypto/tls does,
// and prints one JSON line per chain. main.rs compares Engram's verifier with these verdicts.
//
// Usage: chains SEED COUNT. The seed decides everything but the bytes of the signatures.
package main

import (
	"crypto/x509"
	"encoding/hex"
	"encoding/json"
	"log"
	"math/rand/v2"
	"os"
	"strconv"
	"time"
)

// now is the time of every verification.
var now = time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)

// A testCase is what a peer presents, what the verifier trusts, and Go's verdict.
type testCase struct {
	Topics []string `json:"topics"`
	Chain  []string `json:"chain"`
	Roots  []string `json:"roots"`
	// Host is empty for the certificate of a client.
	Host string `json:"host"`
	Now  int64  `json:"now"`
	// Error is empty if Go accepts the chain.
	Error string `json:"error"`
}

func main() {
	if len(os.Args) != 3 {
		log.Fatal("usage: chains SEED COUNT")
	}
	seed, count := must(strconv.ParseUint(os.Args[1], 10, 64)), must(strconv.Atoi(os.Args[2]))
	random = rand.New(rand.NewPCG(seed, 0))
	generateKeys()
	output := json.NewEncoder(os.Stdout)
	for range count {
		s, names := newScenario(), []string{}
		for range pick(1, 1, 1, 2, 3) {
			topic := pick(topics...)
			topic.apply(s)
			names = append(names, topic.name)
		}
		chain, roots := encodeAll(s.sent), encodeAll(s.trusted)
		result := testCase{Topics: names, Chain: toHex(chain), Roots: toHex(roots), Host: s.host, Now: now.Unix()}
		if err := verify(chain, roots, s.host); err != nil {
			result.Error = err.Error()
		}
		if err := output.Encode(result); err != nil {
			log.Fatal(err)
		}
	}
}

func verify(chain, roots [][]byte, host string) error {
	options := x509.VerifyOptions{
		Roots: x509.NewCertPool(), Intermediates: x509.NewCertPool(), DNSName: host, CurrentTime: now,
	}
	if host == "" {
		options.KeyUsages = []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth}
	}
	for _, der := range roots {
		if root, err := x509.ParseCertificate(der); err == nil {
			options.Roots.AddCert(root)
		}
	}
	for _, der := range chain[1:] {
		intermediate, err := x509.ParseCertificate(der)
		if err != nil {
			return err
		}
		options.Intermediates.AddCert(intermediate)
	}
	leaf, err := x509.ParseCertificate(chain[0])
	if err == nil {
		_, err = leaf.Verify(options)
	}
	return err
}

func toHex(all [][]byte) []string {
	texts := []string{}
	for _, der := range all {
		texts = append(texts, hex.EncodeToString(der))
	}
	return texts
}

var random *rand.Rand

func pick[T any](choices ...T) T { return choices[random.IntN(len(choices))] }

func oneIn(n int) bool { return random.IntN(n) == 0 }

// some returns up to limit results of choose.
func some(limit int, choose func() []byte) [][]byte {
	var chosen [][]byte
	for range random.IntN(limit + 1) {
		chosen = append(chosen, choose())
	}
	return chosen
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}
