// Prints numbers that libstdc++ takes from an instruction of the processor.
#include <iostream>
#include <random>

int main() {
    std::random_device device;
    std::cout << device() << ' ' << device() << '\n';
}
