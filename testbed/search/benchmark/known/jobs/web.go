package main

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"path"
	"strconv"
	"strings"
)

var (
	errNotFound   = errors.New("not found")
	errBadRequest = errors.New("expected a number")
)

type Shop struct {
	pool *Pool
}

// A Route returns the body of its response.
type Route func(*http.Request) (string, error)

func serve(pool *Pool, address string) error {
	shop := Shop{pool}
	http.Handle("/orders/", Route(shop.order))
	http.Handle("/shipped", Route(shop.shipped))
	http.Handle("/prices/", Route(shop.price))
	return http.ListenAndServe(address, nil)
}

func (route Route) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	body, err := route(r)
	switch err {
	case nil:
		io.WriteString(w, body)
	case errBadRequest:
		http.Error(w, err.Error(), http.StatusBadRequest)
	case errNotFound:
		http.Error(w, err.Error(), http.StatusNotFound)
	case errNoConnection:
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
	default:
		http.Error(w, err.Error(), http.StatusInternalServerError)
	}
}

func (shop Shop) order(r *http.Request) (string, error) {
	order := path.Base(r.URL.Path)
	if !isNumber(order) {
		return "", errBadRequest
	}
	return "", Queue{shop.pool}.enqueue(order)
}

func (shop Shop) shipped(*http.Request) (string, error) {
	orders, err := shop.pool.do("SMEMBERS", "shipped")
	if err == nil && orders.items == nil {
		err = fmt.Errorf("%q is no list of orders", orders.text)
	}
	return "[" + strings.Join(orders.items, ",") + "]", err
}

func (shop Shop) price(r *http.Request) (string, error) {
	key := "price:" + path.Base(r.URL.Path)
	if r.Method == http.MethodPut {
		return "", shop.setPrice(key, r.FormValue("cents"))
	}

	price, err := shop.pool.do("GET", key)
	switch {
	case err != nil:
		return "", err
	case price.isNil:
		return "", errNotFound
	case !isNumber(price.text):
		return "", fmt.Errorf("%q is no price", price.text)
	}
	return price.text, nil
}

func (shop Shop) setPrice(key, cents string) error {
	if !isNumber(cents) {
		return errBadRequest
	}
	_, err := shop.pool.do("SET", key, cents)
	return err
}

func isNumber(text string) bool {
	_, err := strconv.Atoi(text)
	return err == nil
}
