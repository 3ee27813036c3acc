// A cache that can keep a stale price for ever, and its fixed twin.
package flaky

import (
	"os"
	"path/filepath"
	"sync"
	"testing"
	"time"
)

type cache struct {
	mutex   sync.Mutex
	path    string
	price   string
	version int
	// Whether a load is dropped if the price has changed meanwhile.
	checksVersion bool
}

func (c *cache) get() string {
	c.mutex.Lock()
	price, version := c.price, c.version
	c.mutex.Unlock()
	if price != "" {
		return price
	}

	loaded, _ := os.ReadFile(c.path)

	c.mutex.Lock()
	defer c.mutex.Unlock()
	if !c.checksVersion || version == c.version {
		c.price = string(loaded)
	}
	return string(loaded)
}

func (c *cache) set(price string) {
	c.mutex.Lock()
	defer c.mutex.Unlock()
	os.WriteFile(c.path, []byte(price), 0o600)
	c.price = ""
	c.version++
}

func changePrice(t *testing.T, c *cache) {
	c.path = filepath.Join(t.TempDir(), "price")
	c.set("10")

	warm := make(chan string)
	go func() { warm <- c.get() }()
	time.Sleep(time.Millisecond)
	c.set("12")
	<-warm

	if price := c.get(); price != "12" {
		t.Errorf("the price is %s, want 12", price)
	}
}

func TestRacy(t *testing.T)  { changePrice(t, &cache{}) }
func TestFixed(t *testing.T) { changePrice(t, &cache{checksVersion: true}) }
