package main

import (
	"fmt"
	"strings"
	"time"
)

const (
	renderTime = 50 * time.Millisecond // Stands for the work of a real renderer.
	embargo    = 500 * time.Millisecond

	pagesKey     = "pages"
	publishedKey = "published"
)

// perform runs a job. Each task may run twice without harm.
func (w *Worker) perform(job string) error {
	switch task, article, _ := strings.Cut(job, ":"); task {
	case "render":
		return w.render(article)
	case "publish":
		_, err := w.pool.do("SADD", publishedKey, article)
		return err
	default:
		return fmt.Errorf("unknown task %q", task)
	}
}

func (w *Worker) render(article string) error {
	time.Sleep(renderTime)
	if _, err := w.pool.do("HSET", pagesKey, article, "<h1>"+article+"</h1>"); err != nil {
		return err
	}
	return w.queue.schedule("publish:"+article, embargo)
}
