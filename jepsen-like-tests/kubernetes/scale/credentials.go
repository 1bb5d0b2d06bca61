package main

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"os"
	"time"

	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"
	"k8s.io/client-go/tools/clientcmd/api"
	"k8s.io/client-go/util/keyutil"
)

func (c *controlPlane) authority() (tls.Certificate, error) {
	return tls.LoadX509KeyPair(c.file("ca.crt"), c.file("ca.key"))
}

func (c *controlPlane) createAuthority() {
	template := &x509.Certificate{Subject: pkix.Name{CommonName: "ca"}, IsCA: true, BasicConstraintsValid: true}
	certificate, key := issue(template, nil)
	check(keyutil.WriteKey(c.file("ca.key"), key))
	check(os.WriteFile(c.file("ca.crt"), certificate, 0o600))
}

// issue returns a certificate and its new key as PEM. Without an issuer, it is self-signed.
func issue(template *x509.Certificate, issuer *tls.Certificate) (certificate, key []byte) {
	private := must(ecdsa.GenerateKey(elliptic.P256(), rand.Reader))
	if issuer == nil {
		issuer = &tls.Certificate{Leaf: template, PrivateKey: private}
	}
	template.NotBefore, template.NotAfter = time.Now().Add(-time.Hour), time.Now().AddDate(0, 1, 0)
	der := must(x509.CreateCertificate(rand.Reader, template, issuer.Leaf, private.Public(), issuer.PrivateKey))
	return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}), must(keyutil.MarshalPrivateKeyToPEM(private))
}

// config returns the settings of a client with its own certificate. Like a kubelet, it uses protobuf.
func (c *controlPlane) config(user string, groups ...string) *rest.Config {
	subject, usage := pkix.Name{CommonName: user, Organization: groups}, []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth}
	certificate, key := issue(&x509.Certificate{Subject: subject, ExtKeyUsage: usage}, new(must(c.authority())))
	return &rest.Config{
		Host: c.url, QPS: -1, ContentConfig: rest.ContentConfig{ContentType: runtime.ContentTypeProtobuf},
		// This program has just started the server, on loopback.
		TLSClientConfig: rest.TLSClientConfig{Insecure: true, CertData: certificate, KeyData: key},
	}
}

func (c *controlPlane) writeKubeconfig(user string) string {
	config := c.config(user)
	check(clientcmd.WriteToFile(api.Config{
		Clusters:       map[string]*api.Cluster{"scale": {Server: c.url, InsecureSkipTLSVerify: true}},
		AuthInfos:      map[string]*api.AuthInfo{user: {ClientCertificateData: config.CertData, ClientKeyData: config.KeyData}},
		Contexts:       map[string]*api.Context{"scale": {Cluster: "scale", AuthInfo: user}},
		CurrentContext: "scale",
	}, c.file(user)))
	return c.file(user)
}
