project: lab
