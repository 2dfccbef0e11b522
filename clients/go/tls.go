package althing

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"log"
	"net"
	"os"
	"strings"
	"sync/atomic"
)

// TLSFiles are the paths of the trusted CAs, a client certificate and its key. Each new connection uses their latest usable contents.
type TLSFiles struct {
	CA, Cert, Key string
}

func (f TLSFiles) isSet() bool {
	return f.CA != "" || f.Cert != ""
}

func (f TLSFiles) dialer() (func(ctx context.Context, network, address string) (net.Conn, error), error) {
	first, err := f.load()
	if err != nil {
		return nil, err
	}
	var latest atomic.Pointer[tls.Config]
	latest.Store(first)
	return func(ctx context.Context, network, address string) (net.Conn, error) {
		if config, err := f.load(); err == nil {
			latest.Store(config)
		} else {
			log.Printf("%v; the previous certificates stay in use", err)
		}
		// The time-out covers the handshake too.
		dialer := tls.Dialer{NetDialer: &net.Dialer{Timeout: 2 * connectTimeout}, Config: latest.Load()}
		return dialer.DialContext(ctx, network, address)
	}, nil
}

func (f TLSFiles) load() (*tls.Config, error) {
	config := &tls.Config{MinVersion: tls.VersionTLS12}
	if f.CA != "" {
		pem, err := os.ReadFile(f.CA)
		if err != nil {
			return nil, fmt.Errorf("althing: cannot read the CA certificates: %w", err)
		}
		config.RootCAs = x509.NewCertPool()
		if !config.RootCAs.AppendCertsFromPEM([]byte(strings.TrimPrefix(string(pem), "\ufeff"))) {
			return nil, fmt.Errorf("althing: %s holds no PEM certificate", f.CA)
		}
	}
	if f.Cert != "" {
		pair, err := tls.LoadX509KeyPair(f.Cert, firstOf(f.Key, f.Cert))
		if err != nil {
			return nil, fmt.Errorf("althing: cannot read the client certificate: %w", err)
		}
		config.Certificates = []tls.Certificate{pair}
	}
	return config, nil
}
