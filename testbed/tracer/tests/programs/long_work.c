// Finite work without any wait: many calls, as Erlang's loader makes, or a long computation.
#include <string.h>
#include <unistd.h>

int main(int count, char **arguments) {
    if (!strcmp(arguments[1], "calls"))
        for (int i = 0; i < 300000; i++) close(-1);
    else
        for (long i = 0; i < 2500000000; i++) {}
    return 0;
}
