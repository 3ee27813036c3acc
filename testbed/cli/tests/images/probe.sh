# What a container of the image `shell` must see, with the settings in `it/images.rs`.

# The arguments and the variables reach it as they are written.
test "$1|$2|$3" = 'two words|$HOME|{ip}'
test "$STATED|$ORIGIN|$HOME" = '{id} $x|image|/root'
test "$(pwd)|$(hostname)" = '/opt|own-name'

# It has the files of the last layer, and none of the host.
test ! -e deleted
test -e /.dockerenv
echo 'a line of the log' > /proc/1/fd/1
test "$(ls filled)" = kept
test ! -e /usr/bin/python3
test "$(cat /run/secrets/word)" = hush
test -z "$(ls /scratch)"
if touch /probe.sh; then exit 1; fi

# Files have their owners, and root can give them away.
test "$(id -u):$(id -g)" = 0:0
test "$(stat -c %U:%G owned)" = redis:staff
mkdir filled/given
chown redis filled/given
mv filled/given filled/moved
test "$(stat -c %u:%g filled/moved)" = 999:0

# It can become another user, who cannot become root again.
test "$(gosu redis id -G)" = '998 50'
chroot / true
gosu redis touch filled/moved/own
test "$(stat -c %U filled/moved/own)" = redis
if gosu redis gosu root true; then exit 1; fi
if gosu redis chown root filled/moved/own; then exit 1; fi
