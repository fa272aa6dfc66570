package listen

import (
	"bufio"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strings"

	"github.com/pires/go-proxyproto"
)

// proxies are the networks of Options.Proxies.
type proxies []netip.Prefix

func parseProxies(texts []string) (all proxies, _ error) {
	for _, text := range texts {
		network, err := netip.ParsePrefix(text)
		if address, single := netip.ParseAddr(text); single == nil {
			network, err = address.Unmap().Prefix(address.Unmap().BitLen())
		}
		if err != nil {
			return nil, fmt.Errorf("%q is neither an IP address nor a network such as 10.0.0.0/24", text)
		}
		all = append(all, network)
	}
	return all, nil
}

func (all proxies) has(address netip.Addr) bool {
	return slices.ContainsFunc(all, func(network netip.Prefix) bool { return network.Contains(address) })
}

// hostOf returns the IP address in a text with or without a port. It is invalid if there is none.
func hostOf(text string) netip.Addr {
	address, err := netip.ParseAddr(text)
	if err != nil {
		at, _ := netip.ParseAddrPort(text)
		address = at.Addr()
	}
	return address.Unmap().WithZone("")
}

// A proxied connection comes from a proxy. Only readHeader changes it, before any handler runs.
type proxied struct {
	net.Conn
	in     *bufio.Reader
	remote net.Addr
	// relays means that the proxy has sent a header of the PROXY protocol. The bytes after it are the
	// client's, so their X-Forwarded-For proves nothing.
	relays bool
}

func (c *proxied) Read(p []byte) (int, error) { return c.in.Read(p) }
func (c *proxied) RemoteAddr() net.Addr       { return c.remote }

// readHeader takes the client's address from the PROXY protocol (version 1 or 2), if a proxy begins the
// connection with it. In all protocols of the ports the client speaks first, and loginTimeout bounds the wait.
func (s *socket) readHeader() error {
	c, ok := s.Conn.(*proxied)
	if !ok {
		return nil
	}
	if _, err := c.in.Peek(1); err != nil { // a health check
		return err
	}
	header, err := proxyproto.Read(c.in)
	if errors.Is(err, proxyproto.ErrNoProxyProtocol) {
		return nil
	} else if err != nil {
		s.port.refuse("proxy")
		return err
	}
	c.relays = true
	if source, _, ok := header.TCPAddrs(); ok && header.Command.IsProxy() && !source.IP.IsLoopback() { // invariant 6
		c.remote = source
		s.recount()
	}
	return nil
}

// remoteOf returns the host:port of a request's client. From a proxy, it is the last address in
// X-Forwarded-For that is no proxy's, because the client may have written the earlier ones.
func (s *socket) remoteOf(r *http.Request) (string, error) {
	remote := r.RemoteAddr
	if c, ok := s.Conn.(*proxied); !ok || c.relays || len(r.Header["X-Forwarded-For"]) == 0 {
		return remote, nil
	}
	for _, hop := range slices.Backward(strings.Split(strings.Join(r.Header["X-Forwarded-For"], ","), ",")) {
		address := hostOf(strings.TrimSpace(hop))
		if !address.IsValid() {
			return "", fmt.Errorf("%.80q in X-Forwarded-For is no IP address", hop)
		}
		if !address.IsLoopback() { // invariant 6
			remote = netip.AddrPortFrom(address, 0).String()
		}
		if !s.port.proxies.has(address) {
			break
		}
	}
	return remote, nil
}
