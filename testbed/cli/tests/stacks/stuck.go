// Logs a line, while another goroutine waits. Then it crashes.
package main

import (
	"os"
	"time"
)

var nowhere *int

func main() {
	go func() { <-make(chan int) }() // waits
	time.Sleep(time.Second)
	os.Stdout.WriteString("stuck\n") // logs
	*nowhere = 1
}
