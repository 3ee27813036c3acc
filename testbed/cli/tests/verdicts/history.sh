# Functions that print the two events of a successful operation, for `table/histories.toml`.

# event PROCESS TYPE F VALUE [MORE_FIELDS]
event() {
  printf '{"process":%s,"type":"%s","f":"%s","value":%s%s}\n' "$1" "$2" "$3" "$4" "$5"
}

# op PROCESS F VALUE [MORE_FIELDS]
op() {
  event "$1" invoke "$2" "$3" "$4"
  event "$1" ok "$2" "$3" "$4"
}

# timed PROCESS F VALUE START END
timed() {
  event "$1" invoke "$2" "$3" ",\"time\":$4"
  event "$1" ok "$2" "$3" ",\"time\":$5"
}

# edn PROCESS F VALUE [MORE_FIELDS]
edn() {
  for type in invoke ok; do
    echo "{:process $1, :type :$type, :f :$2, :value $3 $4}"
  done
}
